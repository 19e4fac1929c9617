// This file isolates the jobs that produce a release from the jobs of other branches. It warns if the release's jobs may run on untrusted agents.

package coordinator

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/transport/shellword"
)

func protectionOf(plan model.Plan, rights model.Rights) runs.Protection {
	p := runs.Protection{Prefer: rights.PreferTrusted, Require: rights.RequireTrusted}
	for _, r := range plan.Releases {
		for _, file := range r.Files {
			job, _ := model.SplitOutput(file)
			p.Released = append(p.Released, job)
		}
	}
	return p
}

// exposureWarnings returns warnings if jobs that produce the build's release may run on untrusted
// agents. It reads the run from the database, so it also works after the coordinator has failed over.
func (c *Coordinator) exposureWarnings(ctx context.Context, g cluster.RoleGuard, b build) ([]string, error) {
	plan, _, err := c.storedPlan(ctx, g, b)
	if err != nil {
		return nil, err
	}
	if len(plan.Releases) == 0 && !slices.ContainsFunc(plan.Run.Jobs, func(j runs.JobSpec) bool { return len(j.Secrets) > 0 }) {
		return nil, nil
	}
	exposed, err := c.Others.ExposedJobs(ctx, b.Run, protectionOf(plan, b.Rights).Released)
	if err != nil || len(exposed) == 0 {
		return nil, err
	}
	return []string{b.exposureWarning(exposed, plan.Confinement.NoSecrets)}, nil
}

func (b build) exposureWarning(jobs []string, noSecrets bool) string {
	var why string
	switch {
	case noSecrets:
		why = fmt.Sprintf("%s has no right to secrets, so no trusted agent takes it; grant that with: %s", b.Ref.Short(), b.grantSecretsCommand())
	case !b.Rights.PreferTrusted && !b.Rights.RequireTrusted:
		why = "the repository was added before releases were built on trusted agents; change that with: forgeyard repo set " + b.Name + " --require-trusted"
	default:
		why = "no trusted agent of its pool has the labels and secret files for that; see: forgeyard agents trust --help"
	}
	return fmt.Sprintf("%.120s may run on agents where other branches can change what is built (%s): %s", strings.Join(jobs, ", "), model.CodeExposed, why)
}

// grantSecretsCommand returns a command that lets this build's branch or tag use secrets. It grants them to the
// pattern that has the right to make releases.
func (b build) grantSecretsCommand() string {
	refs := "REFS"
	matches := func(r model.ReleaseRight) bool { return r.Refs.Matches(b.Ref, b.DefaultBranch) }
	if i := slices.IndexFunc(b.Rights.Releases, matches); i >= 0 {
		refs = shellword.Quote(string(b.Rights.Releases[i].Refs))
	}
	return "forgeyard repo set " + b.Name + " --add --secrets " + refs
}
