//go:build e2e

// This file tests pushes by clients that need no container runtime, and the repair of a damaged layer.

package services

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

// submit runs `forgeyard run submit` with the given YAML jobs and the folder src as their source tree. It returns the CLI's exit code and output.
func (m *team) submit(jobs string) (code int, log string) {
	return m.try("run", "submit", m.write("run.yaml", "name: push\njobs:\n"+jobs), "--source", filepath.Join(m.dir, "src"), "--follow")
}

func TestCraneAndKoCanPushImages(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		t.Setenv("PATH", filepath.Dir(programs.Find(t, "crane"))+":"+filepath.Dir(programs.Find(t, "ko"))+":"+os.Getenv("PATH"))
		base := rt.PublishBase(t, "")
		m := newSoloTeam(t, rt, fleet.Options{}, "")
		m.sh(`mkdir src; cd src; echo 'module shop' >go.mod; echo 'defaultBaseImage: ` + base + `' >.ko.yaml
			for p in web worker; do mkdir -p cmd/$p; echo "package main; func main() { println(\"this is $p\") }" >cmd/$p/main.go; done
			head -c 300000 /dev/urandom >data; tar -czf layer.tgz data`)
		job := func(name, script, more string) string {
			return fmt.Sprintf("  %s: {run: %q, %s}\n", name, script, more)
		}
		const oneImage = "outputs: [{name: image, image: true}]"

		t.Log("crane pushes and pulls, and each build repairs a layer that was damaged in the store")
		push := job("build", `crane append -b `+base+` -f layer.tgz -t "$FORGEYARD_IMAGE"`, oneImage)
		pull := job("check", `crane export "$FORGEYARD_IMAGE" pulled.tar && tar -xOf pulled.tar data | cmp - data`, "needs: [build]")
		succeeds := func(jobs string) string {
			t.Helper()
			code, log := m.submit(jobs)
			require.Zero(t, code, log)
			require.NotContains(t, log, "== warning")
			return log
		}
		fails := func(jobs, reason string) {
			t.Helper()
			code, log := m.submit(jobs)
			require.NotZero(t, code, log)
			require.Regexp(t, reason, log)
		}
		const damage = `blob=$(find cas/kept -name "$(sha256sum src/layer.tgz | cut -c 3-64)"); touch -r "$blob" before
			printf damage | dd of="$blob" bs=1 seek=299000 conv=notrunc status=none;`
		succeeds(push + pull)
		m.sh(damage)
		succeeds(push + pull)
		m.sh(damage + `touch -r before "$blob"`) // Keep the file's modification time, so that only a download can detect the damage.
		fails(push+pull, "the download of a layer broke off: FY-CAS-002")
		succeeds(push + pull)

		t.Log("ko pushes two programs")
		ko := `GOCACHE=` + t.TempDir() + ` KO_DOCKER_REPO=${FORGEYARD_IMAGE%:*} ko build ./cmd/web ./cmd/worker`
		log := succeeds(job("build", ko, "outputs: [{name: web, image: true}, {name: worker, image: true}]") +
			job("check", `for image in "$FORGEYARD_IMAGE_WEB" "$FORGEYARD_IMAGE_WORKER"; do podman run -q --rm --network none "$image"; done`, "needs: [build]"))
		require.Regexp(t, "(?s)this is web.*this is worker", log)
		fails(job("build", ko, oneImage), `declare an output for each program, named like the program \(web, worker\)`)

		t.Log("a client has a network of its own, as a container builder of buildx does")
		fails(job("build", `unshare --net sh -c 'ip link set lo up; crane append -f layer.tgz -t "$FORGEYARD_IMAGE"'`, oneImage), "--driver-opt network=host")
	}, runtimes.Podman)
}
