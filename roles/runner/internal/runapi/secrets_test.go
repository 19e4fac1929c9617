// This test checks which jobs of a build are restricted to trusted agents.

package runapi

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestProtectedJobsRequireATrustedAgent(t *testing.T) {
	output := []model.Output{{Name: "out", Path: "out"}}
	jobs := []model.JobSpec{
		{Name: "test"},
		{Name: "report", Outputs: output},
		{Name: "generate", Outputs: []model.Output{{Name: "out", Path: "out", When: model.Always}}},
		{Name: "compile (amd)", Needs: []string{"generate"}, Outputs: output},
		{Name: "compile (arm)", Needs: []string{"generate"}, Outputs: output, Labels: []string{"arm"}},
		{Name: "package", Needs: []string{"test", "compile (amd)", "compile (arm)"}, After: []string{"report"}, Outputs: output, When: model.Always},
		{Name: "sign", Secrets: []string{"FILE"}, Outputs: output},
		{Name: "docs", Outputs: output},
		{Name: "publish", Needs: []string{"docs"}, Secrets: []string{"STORED"}},
	}
	plain := []string{model.FeatureOutputs, model.FeatureStoredSecrets}
	with := func(agents ...[]string) trustFacts {
		return trustFacts{stored: []string{"STORED"}, anyTrusted: true, anyFiles: true, agents: agents}
	}
	all := []string{"generate", "compile (amd)", "compile (arm)", "package", "sign", "docs", "publish"}
	for name, c := range map[string]struct {
		facts           trustFacts
		prefer, require bool
		want            []string
	}{
		"an agent that has everything":       {with(append([]string{"arm", model.FeatureSecrets}, plain...)), true, false, all},
		"an agent without a label and files": {with(plain), true, false, []string{"generate", "compile (amd)", "package", "docs", "publish"}},
		"no agent in the pool":               {with(), true, false, []string{"publish"}},
		"an older repository":                {with(plain), false, false, []string{"publish"}},
		"required, and no agent fits":        {with(), false, true, all},
		"no trust and no stored secret":      {trustFacts{}, true, false, nil},
		"required in such a fleet":           {trustFacts{}, true, true, all[:5]},
	} {
		var trusted []string
		for _, j := range c.facts.label(jobs, model.Protection{Released: []string{"package", "sign"}, Prefer: c.prefer, Require: c.require}) {
			if _, labels := j.Stored(); slices.Contains(labels, model.TrustedLabel) {
				trusted = append(trusted, j.Name)
				require.Contains(t, labels, model.SecretRightLabel, "%s: no trusted agent would take %s", name, j.Name)
				require.Equal(t, j.Name == "sign", slices.Contains(labels, model.FeatureSecrets), "%s: %s", name, j.Name)
			}
		}
		require.Equal(t, c.want, trusted, name)
	}
}
