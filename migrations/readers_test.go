// This file checks which packages query the database tables of package roles/service. The test of Go imports cannot detect dependencies through SQL.

package migrations_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyListedPackagesQueryTheServiceTables(t *testing.T) {
	ofServices := map[string]bool{}
	for _, module := range []string{"90_services", "99_commands", "99_domains", "failures", "traffic"} {
		columns, _ := ownership(t, path.Join("modules", module, "OWNERSHIP.md"))
		for _, c := range columns {
			ofServices[c.table] = true
		}
	}

	const list = "modules/90_services/OWNERSHIP.md"
	text, err := os.ReadFile(list)
	require.NoError(t, err)
	listed := map[string]bool{}
	for _, row := range regexp.MustCompile(`(?m)^\| (\S+) \| (forge\.[^|]+) \|`).FindAllStringSubmatch(string(text), -1) {
		for table := range strings.SplitSeq(row[2], ", ") {
			listed[row[1]+" reads "+table] = true
		}
	}
	require.NotEmpty(t, listed)

	root, found := os.DirFS(".."), map[string]bool{}
	use := regexp.MustCompile(`((?:INTO|UPDATE|DELETE\s+FROM)\s+)?(forge\.\w+)`)
	visit := func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") || strings.HasPrefix(name, "roles/service/") {
			return err
		}
		source, err := fs.ReadFile(root, name)
		for _, m := range use.FindAllStringSubmatch(string(source), -1) {
			if write, table := m[1], m[2]; ofServices[table] {
				require.Empty(t, write, "%s writes %s", name, table)
				found[path.Dir(name)+" reads "+table] = true
			}
		}
		return err
	}
	for _, folder := range []string{"cmd", "roles"} { // Only these folders have code that accesses PostgreSQL.
		require.NoError(t, fs.WalkDir(root, folder, visit))
	}
	require.Equal(t, listed, found, "update the readers in %s", list)
}
