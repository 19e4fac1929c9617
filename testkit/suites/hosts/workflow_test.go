// This file runs the script of the workflow server.yml, which follows the guide for one server on GitHub's runners.

//go:build hosts

package hosts

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

// The lab reaches no registry, so its images are made of Debian's PostgreSQL and Redis. Only the workflow can test the official ones.
func TestServerWorkflowPassesOnDebian(t *testing.T) {
	t.Parallel()
	for runtime, packages := range map[string]string{"docker": dockerServer, "podman": ufwServer} {
		t.Run(runtime, func(t *testing.T) {
			l := newEmptyLab(t, operator, serverPackages)
			l.boot(outside)
			l.pack(debian(t, neighbours.RedminePackages), neighbours.PackRedis(), "redis-tree.tar")
			l.root(outside, "("+packApplication+") >/srv/share/tree.tar\n"+labPodman+`
cd /srv/share; podman import -q -c 'ENV PATH=/bin' redis-tree.tar localhost/redis
podman import -q -c 'ENV PATH=/bin' -c 'STOPSIGNAL SIGINT' -c 'CMD ["sh", "-e", "/database"]' tree.tar localhost/postgres
for name in postgres redis; do podman save -q -o $name.tar localhost/$name; done; chmod 644 *.tar`)
			l.powerOff(outside)

			l.rent(operator, packages)
			l.root(operator, "ufw disable") // A runner has no firewall.
			l.bringPackage()
			out, err := exec.Command("go", "build", "-o", filepath.Join(l.dir, "share"), "github.com/letsencrypt/pebble/v2/cmd/pebble").CombinedOutput()
			l.must(string(out), err)
			l.copy(programs.Find(t, "minio"), "/srv/share/minio")
			for _, file := range []string{".ci/server-guide", "docs/server.md", "docs/database.md", "docs/first-month.md"} {
				l.copy("../../../"+file, "/srv/checkout/"+file)
			}
			const script = "/srv/checkout/.ci/server-guide --disposable-machine /srv/share"
			require.Contains(t, l.run(script), "The guide works on Debian")
			l.refuses(script, "erases data")
		})
	}
}
