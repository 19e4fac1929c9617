// This file tests finding out, from a database dump, which releases were live.

package fleetbackup

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLiveReleasesAreReadFromTheDump(t *testing.T) {
	tables := map[string]string{
		"environments": "(name, deleted, live) FROM stdin;\nshop/production|f|R2\nshop/old|t|R1\nshop/new|f|\\N\nshop/stopped|f|R4",
		"rollouts":     "(id, project, version) FROM stdin;\nR1|shop|1\nR2|shop|2\nR3|shop|2\nR4|shop|\\N",
		"channels":     "(project, name, version) FROM stdin;\ntool|stable|7\ntool|beta|\\N",
		"releases": `(project, version, files, "commit") FROM stdin;
shop|1|[{"digest": "sha256:01"}]|\N
tool|7|[{"digest": "sha256:07"}]|\N
shop|2|[{"name": "a", "digest": "sha256:2a"}, {"name": "b", "digest": "sha256:2b"}]|{"digest": "no file"}`,
	}
	live, err := liveReleases(func(table string, each func(dumpRow)) error {
		script := "SET row_security = off;\n\nCOPY forge." + table + " " + strings.ReplaceAll(tables[table], "|", "\t") + "\n\\.\n\n-- complete\n"
		return readCopy(strings.NewReader(script), each)
	})
	require.NoError(t, err)
	require.Equal(t, []release{{Name: "shop/2", Digests: []string{"sha256:2a", "sha256:2b"}}, {Name: "tool/7", Digests: []string{"sha256:07"}}}, live)
}
