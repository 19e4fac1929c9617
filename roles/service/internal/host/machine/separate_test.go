// This file tests that an environment that was copied from another host gets user ids of its own.

package machine

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestCopiedEnvironmentGetsItsOwnUserIDs(t *testing.T) {
	if os.Geteuid() != 0 || !isMapped(firstSubordinate) {
		sample.Unavailable(t, "only root can change the owners of files")
	}
	const second = firstSubordinate + namespaceSize
	same := func(id uint32) owner { return owner{id, id} }
	plain, contained := userRecord{owner: same(firstUser)}, userRecord{owner: same(firstSubordinate), Subordinate: firstSubordinate}
	both := userRecord{owner: same(firstUser), Subordinate: firstSubordinate}
	interrupted := userRecord{owner: same(firstUser + 1), Changing: &userChange{From: same(firstUser), Separates: true}}
	for name, c := range map[string]struct {
		resident, copied, want userRecord // If "copied" is zero, the copied environment has no user.json.
		file, wantFile         uint32
	}{
		"a process":               {plain, plain, userRecord{owner: same(firstUser + 1)}, firstUser, firstUser + 1},
		"without user.json":       {plain, userRecord{}, userRecord{owner: same(firstUser + 1)}, firstUser, firstUser + 1},
		"a container":             {contained, contained, userRecord{owner: same(second), Subordinate: second}, firstSubordinate + 999, second + 999},
		"a container, no record":  {contained, userRecord{}, userRecord{owner: same(second), Subordinate: second}, firstSubordinate + 999, second + 999},
		"only the namespace":      {contained, both, userRecord{owner: same(firstUser), Subordinate: second}, firstSubordinate + 999, second + 999},
		"an interrupted change":   {plain, interrupted, userRecord{owner: same(firstUser + 1)}, firstUser, firstUser + 1},
		"ids that are free":       {contained, plain, plain, firstUser, firstUser},
		"an account that is both": {userRecord{owner: same(1000)}, userRecord{owner: same(1000)}, userRecord{owner: same(1000)}, 1000, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			u := &users{dir: t.TempDir()}
			create := func(name string, r userRecord, data, file uint32) folder.Folder {
				f := folder.Folder(filepath.Join(u.dir, "shop", name))
				for dir, id := range map[string]uint32{f.Data(): data, f.Volumes("db", "rows"): file} {
					require.NoError(t, os.MkdirAll(dir, 0o700))
					require.NoError(t, os.Chown(dir, int(id), int(id)))
				}
				if r.UID != 0 {
					require.NoError(t, writeUser(f, r))
				}
				return f
			}
			data := c.copied.UID
			if data == 0 || c.copied.Changing != nil {
				data = c.file
			}
			resident, copied := create("a", c.resident, c.resident.UID, c.resident.UID), create("b", c.copied, data, c.file)

			unlock, err := lockFolder(copied, syscall.LOCK_SH)
			require.NoError(t, err)
			require.NoError(t, u.separate(t.Context(), copied))
			require.Equal(t, c.file != c.wantFile && c.copied.Changing == nil, u.sharing(copied) != "", "a running environment gets only a warning")
			unlock()

			for f, want := range map[folder.Folder]userRecord{resident: c.resident, copied: c.want} {
				require.NoError(t, u.separate(t.Context(), f))
				got, err := readUser(f)
				require.NoError(t, err)
				require.Equal(t, want, got)
				require.Empty(t, u.sharing(f))
			}
			got, err := ownerOf(copied.Volumes("db", "rows"))
			require.NoError(t, err)
			require.Equal(t, same(c.wantFile), got)
		})
	}
}
