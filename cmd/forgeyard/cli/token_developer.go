// This file implements the flag --developer of forgeyard token create.

package cli

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

// developerPermissions returns the permissions for daily work on a project. It omits env.manage,
// because that would allow making a private site public or turning off its backups.
func developerPermissions(project string) ([]string, error) {
	if model.CheckName(project+"/production") != nil {
		return nil, shell.Usagef("give the part before the slash, as in --developer shop; see: forgeyard env list",
			"--developer: %.80q is not a project's name in lower case", project)
	}
	all := []string{string(access.ClusterRead)} // Every page of the console needs the permission cluster.read.
	for _, p := range []access.Permission{
		access.EnvRead, access.EnvDeploy, access.EnvExec, access.ReleaseRead, access.ReleaseCreate, access.ReleasePromote,
	} {
		all = append(all, string(p)+":"+project)
	}
	for _, p := range []access.Permission{access.SecretRead, access.SecretManage} {
		all = append(all, string(p)+":env/"+project+"/*")
	}
	return all, nil
}

// buildPermissions returns the permissions to read the builds of the repositories that release a project.
func (a *app) buildPermissions(ctx context.Context, project string) (all []string) {
	list, err := shell.Call(ctx, a.App, (*client.Client).Repositories)
	if err != nil {
		a.Note("warning: the token cannot read builds, because the repositories cannot be listed: %v", err)
	}
	isForProject := func(right source.ReleaseRight) bool { return right.Project == project }
	for _, r := range list.Repositories {
		if slices.ContainsFunc(r.Rights.Releases, isForProject) {
			all = append(all, string(access.BuildRead)+":"+r.Name)
		}
	}
	return all
}

// warnOfUnknownProjects warns about project names that may be mistyped. It does not refuse them, because a token may be
// created before its project's first environment.
func (a *app) warnOfUnknownProjects(ctx context.Context, projects []string) {
	list, err := shell.Call(ctx, a.App, (*client.Client).Environments)
	for _, project := range projects {
		if err == nil && !slices.ContainsFunc(list.Environments, func(e model.Environment) bool { return e.Settings.Project() == project }) {
			a.Note("warning: the project %s has no environment, and this token cannot create one; see: forgeyard env list", project)
		}
	}
}

// colleagueAdvice returns instructions for connecting to the fleet with a new token. The parameter
// file is the path to which the token was written, or "".
func (a *app) colleagueAdvice(ctx context.Context, file string) (text, command string) {
	flags := ""
	if file != "" {
		flags = " --token-file " + render.Path(filepath.Base(file))
	}
	// Listing the domains fails while PostgreSQL is down. The error is ignored, because the advice can fall back to the daemon's own address.
	list, _ := shell.Call(ctx, a.App, (*client.Client).Domains)
	if name := list.Console().Name; name != "" {
		return "on the colleague's machine, run:", "forgeyard connect https://" + name + flags
	}
	address, folder := a.NetworkEndpoint()
	if !strings.HasPrefix(address, "https://") {
		return "on the colleague's machine, run:", "forgeyard connect " + address + flags
	}
	return "the console has no public name (init --console), so open the TCP port 7480, and pass on " +
			render.Path(filepath.Join(folder, "pki", "api-ca.crt")) + " too. On the colleague's machine, run:",
		"forgeyard connect " + address + " --ca api-ca.crt" + flags
}
