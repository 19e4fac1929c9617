// This file tests what the loss of a machine does to PostgreSQL and the artifact store, and the notes about them.

package doctor

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/fsm"
)

// installed returns a fleet with the daemons a, b and c at 10.0.0.1 to 10.0.0.3.
func installed() Input {
	w := healthy()
	for i := range w.health.View.Members {
		w.health.View.Members[i].Endpoint = fsm.Endpoint(fmt.Sprintf("10.0.0.%d:7443", i+1))
	}
	w.Settings.Installed = true
	return w.input()
}

func TestMachineLossAnalysisCoversPostgresAndTheStore(t *testing.T) {
	all := []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}
	proxied := Locations{[]string{""}, "", Standbys{Count: 1}, ""}
	for name, c := range map[string]struct {
		at    Locations
		lose  string
		want  string // want describes the expected impact on PostgreSQL and the artifact store, and the remaining voters.
		notes int
	}{
		"the first server":             {Locations{all[:1], all[0], Standbys{}, "a"}, "a", "down down 2", 2},
		"another machine":              {Locations{all[:1], all[0], Standbys{}, "a"}, "b", "none none 2", 2},
		"by a name":                    {Locations{[]string{"db.test"}, "", Standbys{}, "db.test"}, "a", "down down 2", 1},
		"a standby that is not listed": {Locations{all[:1], all[0], Standbys{Count: 1}, amazonS3}, "a", "down none 2", 1},
		"the primary of three":         {Locations{all, all[0], Standbys{Count: 2}, amazonS3}, "a", "degraded none 2", 0},
		"its standbys are dead":        {Locations{all, all[0], Standbys{}, amazonS3}, "a", "down none 2", 1},
		"a standby":                    {Locations{all, all[0], Standbys{Count: 2}, amazonS3}, "b", "degraded none 2", 0},
		"behind a local proxy":         {proxied, "a", "unknown unknown 2", 1},
		"PostgreSQL's own machine":     {Locations{[]string{"db"}, "10.0.0.8", Standbys{}, amazonS3}, "10.0.0.8", "down none 3", 1},
		"by PostgreSQL's address":      {Locations{all[:1], all[0], Standbys{}, "a"}, all[0], "down down 2", 2},
		"a host without a daemon":      {Locations{all, all[0], Standbys{Count: 2}, "10.0.0.9"}, "web9", "none down 3", 0},
		"a host at a daemon's address": {Locations{all[:1], all[0], Standbys{}, "a"}, "web1", "down down 2", 2},
	} {
		in := installed()
		s := Survey{Locations: c.at, Resolve: func(name string) []string { return []string{strings.Replace(name, "db.test", all[0], 1)} }}
		s.Addresses = Addresses{"a": all[:1], "b": all[1:2], "c": all[2:]}
		s.Services.Hosts = map[string]string{"web1": all[0], "web9": "10.0.0.9"}
		s.Services.Without = func([]string) []diagnosis.EnvironmentEffect { return nil }
		w, err := s.Lose(in.Status, in.View, []string{c.lose})
		require.NoError(t, err, name)
		require.Equal(t, c.want, fmt.Sprintf("%s %s %d", w.Effects.PostgreSQL.Impact, w.Effects.Store.Impact, w.After.Reachable), name)
		require.Equal(t, c.at.Standbys.Count, w.Effects.Replication.Streaming, name)
		if strings.Contains(w.Effects.PostgreSQL.Reason, "its primary runs on") {
			require.True(t, w.Effects.Replication.LosesPrimary, name)
		}
		if strings.Contains(c.want, "down") {
			require.Contains(t, w.Sentences()[0], "would be DOWN", name)
			require.NotRegexp(t, "keeps working|Deployments go on", w.Sentences(), name)
		}
		in.Locations = c.at
		require.Len(t, singlePoints(in), c.notes, name)
	}
}

func TestDoctorWarnsIfAllAgentsShareAMachine(t *testing.T) {
	in := installed()
	in.Locations.Primary, in.Locations.Standbys.Count = "10.0.0.1", 1
	in.Nodes[0].Connected = map[string]time.Time{"agent/a": in.Now, "agent/a-trusted": in.Now, "host/b": in.Now}
	require.Equal(t, "no job starts without a", singlePoints(in)[0].Evidence)
	in.Nodes[0].Connected["agent/b"] = in.Now
	require.Empty(t, singlePoints(in))
}

func TestDoctorFindsWhichServerHoldsTheArtifactStore(t *testing.T) {
	const mounts = `/dev/vda1 / ext4 rw 0 0
systemd-1 /srv/store autofs rw 0 0
10.0.0.1:/export /srv/store nfs4 rw 0 0
[fd00::1]:/ /mnt/my\040share nfs rw 0 0
//nas/share /mnt/smb cifs rw 0 0
a,b,c:/ /mnt/ceph ceph rw 0 0
`
	for dir, want := range map[string]string{
		"/srv/store": "10.0.0.1", "/srv/store2": "", "/mnt/my share/x": "fd00::1", "/mnt/smb/x": "nas", "/mnt/ceph": "",
	} {
		server, local := fileServer(mounts, dir)
		require.Equal(t, want, server, dir)
		require.Equal(t, dir == "/srv/store2", local, dir)
	}
	require.Equal(t, "10.0.0.1", bucketServer("s3://bucket?endpoint=10.0.0.1:9000"))
	require.Equal(t, amazonS3, bucketServer("s3://bucket/prefix"))
}
