// This file tests what the finding about a low disk says, and what it advises.

package judge

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestDiskAdviceDependsOnWhatFillsTheDisk(t *testing.T) {
	const gib, db = 1 << 30, "/var/lib/forgeyard-host/environments/db/production"
	volumes := model.DiskContent{Kind: model.ContentVolumes, Environment: "db/production", Path: db, Bytes: 40 * gib, Partial: true}
	aside := model.DiskContent{Kind: model.ContentSetAside, Environment: "db/production", Path: db + "/set-aside/R", Bytes: 30 * gib}
	other := model.DiskContent{Kind: model.ContentOther, Path: "/", Bytes: 5 * gib}
	apt := model.DiskContent{Kind: model.ContentPackages, Bytes: 2 * gib}
	smallStore := model.DiskContent{Kind: model.ContentStore, Bytes: gib / 2}
	e := &record.Environment{Name: "db/production", Live: &record.Rollout{Selector: []string{"db"}}}
	judged := func(contents ...model.DiskContent) Problem {
		disk := model.Disk{Path: "/var/lib/forgeyard-host", Size: 100 * gib, Free: 5 * gib, Contents: contents}
		hosts := []model.Host{{Name: "one", Labels: []string{"db"}, Disks: []model.Disk{disk}}}
		return Disks(record.Snapshot{Hosts: hosts, Environments: []*record.Environment{e}})[0].Problems[0]
	}

	p := judged(volumes, aside, other, smallStore)
	require.Equal(t, "one: the disk of /var/lib/forgeyard-host is nearly full: 5.0 GiB of 100 GiB free; used by: volumes of db/production at least 40 GiB, "+
		"set-aside volumes of db/production 30 GiB, files outside Forgeyard's folders 5.0 GiB", p.Detail)
	require.Equal(t, "enlarge the disk; or, on one, see what has grown: sudo du -xhH -d 3 -t 1024M "+db+
		"; or delete the data that a restore has replaced, if you no longer need it: sudo rm -r "+db+"/set-aside/R", p.Fix)
	require.Equal(t, "on one, empty apt's cache: sudo apt-get clean; if that is not enough, see what is left: forgeyard cluster doctor", judged(aside, apt).Fix)
	require.Equal(t, "enlarge the disk; or, on one, find the large folders: sudo du -xhH -d 3 -t 1024M /", judged(other, smallStore).Fix)
	require.NotContains(t, judged().Detail, "used by", "an older host measures nothing")

	for _, path := range []string{"/", "/etc", "/a b" + aside.Path, "/x/.." + aside.Path} {
		require.NotContains(t, judged(model.DiskContent{Kind: aside.Kind, Environment: aside.Environment, Path: path, Bytes: aside.Bytes}).Fix, "rm ")
	}
	e.Running = &record.Rollout{Restore: &record.Restore{}}
	require.NotContains(t, judged(aside).Fix, "rm ", "a restore that fails needs those volumes")
	e.Deleted = true
	require.Contains(t, judged(volumes).Fix, "db/production, which does not run there")
}
