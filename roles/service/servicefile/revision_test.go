// This file tests compatibility across Forgeyard versions. Revision ids must be stable, so that an upgrade
// restarts no service. Any setting that an older keeper would mishandle must require a keeper capability.

package servicefile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func revision(service, environment string) (model.Revision, error) {
	files := []model.File{{Name: "app.tar.zst", Size: 9, Digest: "sha256:01"}, {Name: "shop", Size: 7, Digest: "sha256:02", Executable: true}}
	settings, err := ReadEnvironment("-", strings.NewReader("name: shop/production\nhosts: [env=production]\n"+environment))
	if err != nil {
		return model.Revision{}, err
	}
	s, err := ReadService("service.yaml", strings.NewReader(service), func(s model.Service) error { return s.Validate(files, settings) })
	return model.NewRevision("1.4.0", files, s, settings), err
}

// The ids were computed by Forgeyard 0.3.0. Together, the cases set every field that 0.3.0 knew.
func TestRevisionIDsAreStableAcrossForgeyardVersions(t *testing.T) {
	for _, c := range []struct{ service, environment, id string }{
		{"run: [./shop]", "", "17f091975781fe1fc6ac66cf2f4790b29f24d894ad711df59858443e13ea6051"},
		{"run: ./shop serve\nhealth: /up", "listen: 8080", "afb4c833091d93d444ea68629e0210081365a37292f579cd821932ca3aab15d5"},
		{"health: {steady: 0s}", "follow: shop/stable\nservice: site.yaml", "ccd2f68b283c278ac80953b3b1540b6243f36cd85b21ca2409824b74a90bb839"},
		{"unpack: app.tar.zst\nactivate: [./on]\ncheck: ./ok\ntimeout: 1m", "env: {A: b, DEBUG: }", "b03929c87584a0bf1ccbcee3dae3d51694e3f7e766dbf2d1fa67bdb714bbf4db"},
		{
			"run: [./shop, serve]\nbefore: [./shop, migrate]\nhealth: {http: /up, within: 5s, steady: 1s}\ndrain: 3s\nsecrets: [DATABASE_URL]",
			"listen: 127.0.0.1:80\nrollout: {canary: 1, soak: 2m, max_errors: 1%, batch: 25%, absent: 1, watch: 1m}", "13832034b6a492b25569e5b20f4f22c7390e63c834b844d0d4a1d6eebe101951",
		},
	} {
		r, err := revision(c.service, c.environment)
		require.NoError(t, err)
		require.Equal(t, c.id, r.ID, c.service)
	}
}

func TestParserReportsTheLineOfAnInvalidSetting(t *testing.T) {
	for line, says := range map[string]string{
		"writable: [/tmp]": "not a folder inside", "writable: [../x]": "not a folder inside", "writable: .": "not a folder inside", "writable: [tmp, tmp/pids/]": "overlap",
		"writable: shop": "is a file", "signal: TERM": "neither all nor main", "switch: restart": "neither beside nor stop-first",
		"deactivate: x": "without `run`", "health: {host: a}": "add the path", "health: {http: /, host: \"https://a\"}": "not a host name",
		"health: {interval: 1ms}": "less than", "health: {interval: 5}": "needs a unit",
	} {
		_, err := revision("run: x\n"+line, "listen: 80")
		require.Regexp(t, "^service.yaml:2:.*"+says, err, line)
	}
}
