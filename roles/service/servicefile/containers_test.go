// This file tests the fields that describe a container: volumes, args, limits, protocol, and static folders of an
// image.

package servicefile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func revisionOf(service, environment string) (model.Revision, error) {
	settings, err := ReadEnvironment("env.yaml", strings.NewReader("name: shop/prod\nhosts: a\n"+environment))
	if err != nil {
		return model.Revision{}, err
	}
	files := []model.File{{Name: "image/index.json"}}
	s, err := ReadService("service.yaml", strings.NewReader(service), func(s model.Service) error { return s.Validate(files, settings) })
	return model.NewRevision("1", files, s, settings), err
}

func TestContainerFieldsAreParsedIntoTheRevision(t *testing.T) {
	rev, err := revisionOf(`
image: image
volumes: ["storage:/rails/storage"]
limits: {memory: 1g}
static: {/assets/: "image:/rails/public/assets"}
processes:
  web: {health: /up, port: 80, limits: {memory: 512MiB}}
  worker: {args: bin/jobs --all, limits: {memory: 256MiB, cpus: 0.5}}
`, "listen: 80\nlimits: {worker: {memory: 2GB}}")
	require.NoError(t, err)
	s := rev.Service
	require.Equal(t, map[string]string{"storage": "/rails/storage"}, s.Volumes)
	require.Equal(t, []string{"bin/jobs", "--all"}, s.Processes["worker"].Args)
	require.Equal(t, []int64{1 << 30, 512 << 20, 2e9}, []int64{s.Limits.Memory.Bytes(), s.Processes["web"].Limits.Memory.Bytes(), s.Processes["worker"].Limits.Memory.Bytes()})
	require.Equal(t, 0.5, s.Processes["worker"].Limits.CPUs.Count())
	require.Equal(t, "/rails/public/assets", s.Mounts()[0].InImage)
	require.Empty(t, s.UnkeptVolumes(map[string]struct{}{"/rails/storage/": {}}))
	require.Empty(t, s.UnkeptVolumes(map[string]struct{}{"/rails/storage/below": {}}))
	require.Contains(t, s.UnkeptVolumes(map[string]struct{}{"/rails/storage2": {}}), "add to service.yaml: volumes: {data: /rails/storage2}")
	require.Contains(t, s.UnkeptVolumes(map[string]struct{}{"/rails": {}}), "replace the volume storage")
	require.Contains(t, s.UnkeptVolumes(map[string]struct{}{"/rails": {}}), "VOLUME /rails,")

	for file, want := range map[string]model.Switch{
		"protocol: tcp\nvolumes: {db: /db}":                     model.StopFirst,
		"processes: {web: {protocol: tcp}}\nvolumes: {db: /db}": model.StopFirst,
		"protocol: tcp\nvolumes: {db: /db}\nswitch: beside":     model.Beside,
		"protocol: tcp":      "",
		"volumes: {db: /db}": "",
	} {
		rev, err := revisionOf("image: image\n"+file, "listen: 5432")
		require.NoError(t, err)
		require.Equal(t, want, rev.Service.Switch, file)
	}
}

func TestInvalidContainerFieldsAreRefusedWithAdvice(t *testing.T) {
	for _, c := range []struct{ service, environment, says string }{
		{"image: image\nvolumes: {db: storage}", "", "write an absolute path"},
		{"image: image\nvolumes: {db: /forgeyard/data}", "", "not a folder of the image"},
		{"image: image\nvolumes: [\"db:/db:ro\"]", "", `the mount option "ro" is not supported`},
		{"image: image\nvolumes: {db: {driver: local}}", "", "no driver or options; write it like {db: /app/storage}"},
		{"image: image\nvolumes: [{type: bind, source: db, target: /db}]", "", "type is not supported here"},
		{"image: image\nvolumes: [/db]", "", "each volume needs a name and a path"},
		{"image: image\nports: [\"80:80\", \"81:81\"]", "", "only one port"},
		{"image: image\nport: [80, 81]", "", "only one port"},
		{"image: image\nprocesses: {web: {port: \"80:8080\"}}", "", "only one port"},
		{"image: image\nprocesses: {jobs: {command: work}}", "", "write args"},
		{"image: image\nenvironment: {A: b}", "", "env of the environment"},
		{"image: image\nshm_size: 64", "", "like 256MiB"},
		{"image: image\nhostname: a_b", "", "not a host name"},
		{"run: serve\ninit: false", "", "has no image"},
		{"image: image\nvolumes: [./db:/db]", "", "a folder of the host cannot be mounted"},
		{"image: image\nvolumes: {a: /db, b: /db/wal}", "", "overlap"},
		{"image: image\nvolumes: {../up: /db}", "", "not a valid name"},
		{"image: image\nwritable: [/db]", "", "volumes: {storage"},
		{"run: serve\nvolumes: {db: /db}", "", "without an image"},
		{"run: serve\nvolumes: {db: ../db}", "", "without an image"},
		{"run: serve\nvolumes: {db: tmp/db}\nwritable: tmp", "", "overlaps a folder listed under `writable`"},
		{"run: serve\nvolumes: {db: files}\nstatic: {/files/: files}", "listen: 80", "which the proxy cannot read"},
		{"run: serve\nargs: [a]", "", "ENTRYPOINT of an image"},
		{"image: image\nrun: serve\nargs: [a]", "", "only one of the two"},
		{"image: image\nargs: serve --port $PORT", "", "not split by a shell"},
		{"run: serve\nlimits: {memory: 1GiB}", "", "has no image"},
		{"image: image\nlimits: {memory: 512}", "", "write it like 512MiB"},
		{"image: image\nlimits: {memory: 4MiB}", "", "less than 32MiB"},
		{"image: image\nlimits: {cpus: 500m}", "", "like 2 or 0.5"},
		{"image: image", "limits: {worker: {cpus: 1}}", "has only the process `web`"},
		{"image: image", "limits: {memory: 1GiB}", "name the process"},
		{"image: image\nprotocol: grpc", "", "for gRPC, write h2c"},
		{"image: image\nprotocol: tcp", "domains: [db.example.org]", "reached only by its port"},
		{"image: image\nprotocol: tcp\nhealth: /up", "listen: 80", "remove health.http"},
		{"image: image\nprocesses: {jobs: {protocol: tcp}}", "", "only the process named web"},
		{"run: serve\nstatic: {/a/: \"image:/a\"}", "listen: 80", "service's image"},
	} {
		_, err := revisionOf(c.service, c.environment)
		require.ErrorContains(t, err, c.says, c.service)
	}
}
