// This file tests that a shell completes the names of environments, versions, snapshots and hosts.

package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestShellCompletesEnvironmentsVersionsAndSnapshots(t *testing.T) {
	snapshots := func(id string) model.SnapshotList { return model.SnapshotList{Snapshots: []model.Snapshot{{ID: id}}} }
	endpoint := fleet{
		"GET /v1/environments": model.EnvironmentList{
			Environments: []model.Environment{{Name: "db/production"}, {Name: "db/staging"}, {Name: "shop/production"}},
		},
		"GET /v1/hosts": model.HostList{Hosts: []model.Host{{Name: "host-1"}}},
		"GET /v1/releases": release.ReleaseList{
			Releases: []release.Release{{Version: "2", Title: "Two\nlines"}, {Version: "1"}},
		},
		"GET /v1/environments/db/production/snapshots": snapshots("aaaa1111"),
		"GET /v1/environments/db/staging/snapshots":    snapshots("bbbb2222"),
	}.serve(t)
	const all = "db/production db/staging shop/production"
	for line, want := range map[string]string{
		"env status ":                                  all,
		"env status db/s":                              "db/staging",
		"env status db/staging ":                       "",
		"env var set sh":                               "shop/production",
		"ship sh":                                      "shop/production",
		"secret set --env sh":                          "shop/production",
		"env deploy shop/production ":                  "2 1",
		"env rollback shop/production --to ":           "2 1",
		"env rollback --to ":                           "",
		"env undo shop/production --to ":               "2 1",
		"env replicate db/production --version ":       "2 1",
		"release delete ":                              "db shop",
		"release delete shop ":                         "2 1",
		"env restore db/staging ":                      "bbbb2222",
		"env restore db/staging --from ":               all,
		"env restore db/staging --from db/production ": "aaaa1111",
		"env restore db/staging --version ":            "2 1",
		"env restore db/staging --to ":                 "host-1",
		"env move db/staging --to ":                    "host-1",
		"env logs db/staging ":                         "host-1",
	} {
		s := invoke(t, []string{endpoint}, nil, append([]string{"__complete"}, strings.Split(line, " ")...)...)
		var names []string
		for offer := range strings.Lines(s.out.String()) {
			if name, _, _ := strings.Cut(strings.TrimSpace(offer), "\t"); !strings.HasPrefix(name, ":") {
				names = append(names, name)
			}
		}
		require.Equal(t, want, strings.Join(names, " "), line)
	}
}
