// This file tests that a disk which several components share has only one alarm.

package doctor

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
)

func TestFullDiskSharedBySeveralComponentsRaisesOnlyOneAlarm(t *testing.T) {
	const size, both = 40 << 30, codeDisk + codeStoreSpace
	for name, c := range map[string]struct {
		storeID string
		host    diagnosis.HostDisk
		want    string
	}{
		"all share one disk":               {"data", diagnosis.HostDisk{Host: "web", ID: "data", Size: size, Low: true}, ""},
		"the host's disk only looks alike": {"data", diagnosis.HostDisk{Host: "a", ID: "other", Size: size, Low: true}, codeStoreSpace},
		"the store has a disk of its own":  {"store", diagnosis.HostDisk{Host: "a", ID: "data", Size: size, Low: true}, codeStoreSpace},
		"three disks":                      {"store", diagnosis.HostDisk{Host: "a", ID: "other", Size: size, Low: true}, both},
		"an older host on the machine":     {"data", diagnosis.HostDisk{Host: "a", Size: size * 95 / 100, Free: 100 << 20, Low: true}, ""},
		"an older host on another disk":    {"store", diagnosis.HostDisk{Host: "a", Size: size, Free: size / 2}, both},
		"an older host elsewhere":          {"store", diagnosis.HostDisk{Host: "web", Size: size, Low: true}, both},
	} {
		w := healthy()
		n := &w.Nodes[0]
		n.StoreSpace, n.ContentError = diagnosis.Space{Size: size, ID: c.storeID}, "full"
		n.Machine.DiskSpace, n.Machine.DiskFree, n.Machine.DiskError = diagnosis.Space{Size: size, ID: "data"}, 0, "no space left on device"
		in := w.input()
		in.HostDisks = []diagnosis.HostDisk{c.host}
		alarms, got := alarmsOf(in), ""
		for _, f := range alarms.Active {
			got += f.Code
		}
		require.Equal(t, c.want, got, name)
		require.False(t, alarms.Ended(health.Finding{Code: codeStoreSpace}), "%s: an alarm that was sent before does not count as resolved", name)
		if c.want == "" {
			require.Contains(t, storeSpace(in)[0].Fix, "shares this disk", name)
			require.Contains(t, dataDisks(in)[0].Fix, "shares this disk", name)
		}
	}
}
