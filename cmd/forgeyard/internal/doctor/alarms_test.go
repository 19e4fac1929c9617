// This file tests which findings become notifications, and when they count as ended.

package doctor

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestOneCauseRaisesOneAlarm(t *testing.T) {
	soon := healthy().Now.AddDate(0, 0, 2)
	for name, c := range map[string]struct {
		fault func(*world)
		want  string // the expected alarm's code, and the name of what it concerns
	}{
		"a dead daemon":               {func(w *world) { w.health.Facts.Peers[1].ContactMS = 9000 }, "FY-CHECK-003 b"},
		"a drained daemon is stopped": {func(w *world) { w.health.Facts.Peers[1].ContactMS, w.health.View.Members[1].State = 9000, fsm.Draining }, ""},
		"an upgrade":                  {func(w *world) { w.health.View.Members[1].Build = "v2" }, ""},
		"maintenance":                 {func(w *world) { w.health.View.Maintenance = fsm.ReadOnly }, ""},
		"notes": {func(w *world) {
			w.Settings, w.Database.StoredBytes = Settings{Installed: true, KeepsAllReleases: true}, largeStore
		}, ""},
		"a crashing service":    {func(w *world) { w.Nodes[0].Findings = []health.Finding{{Code: "FY-SVC-020", Severity: failure}} }, ""},
		"a host's certificate":  {func(w *world) { w.Nodes[1].Connected = map[string]time.Time{"host/web": soon} }, "FY-CHECK-026 host/web"},
		"the API's certificate": {func(w *world) { w.Nodes[1].Machine.APICertExpires = soon }, "FY-CHECK-026 api/b"},
		"certificates that end with their authority": {func(w *world) {
			for i := range w.Nodes {
				w.Nodes[i].Machine.CertExpires, w.Nodes[i].Machine.AuthorityExpires = soon, soon
			}
		}, "FY-CHECK-026 authority"},
		"a full store, on which work fails": {func(w *world) {
			for i := range w.Nodes {
				n := &w.Nodes[i]
				n.StoreSpace, n.ContentError, n.Actors = diagnosis.Space{Size: 1 << 30}, "full", []diagnosis.ActorFact{{Path: "gc", Failures: 5}}
			}
		}, "FY-CHECK-049 "},
	} {
		w, got := healthy(), ""
		c.fault(w)
		for _, f := range alarmsOf(w.input()).Active {
			got += f.Code + " " + f.Subject
		}
		require.Equal(t, c.want, got, name)
	}
}

func TestAlarmStaysActiveWhileDoctorCannotRecheckIt(t *testing.T) {
	w := healthy()
	w.Nodes, w.Silent["c"] = w.Nodes[:2], "timeout"
	w.Nodes[0].Connected = map[string]time.Time{"host/renewed": w.Now.AddDate(5, 0, 0)}
	for subject, want := range map[string]bool{"b": true, "api/b": true, "host/renewed": true, "c": false, "api/c": false, "host/disconnected": false} {
		require.Equal(t, want, alarmsOf(w.input()).Ended(health.Finding{Code: codeCertExpiry, Subject: subject}), subject)
	}
	w.health.View.ServiceTokens = []fsm.ServiceToken{{Name: "expired", Expires: 1}}
	require.False(t, alarmsOf(w.input()).Ended(health.Finding{Subject: "token/expired"}))
	require.True(t, alarmsOf(w.input()).Ended(health.Finding{Subject: "token/revoked"}))
	w.Database.Error = "timeout"
	require.False(t, alarmsOf(w.input()).Ended(health.Finding{Code: codeSchema}))
}

func TestModuleCheckTimeoutIsReportedAndClearsNoAlarm(t *testing.T) {
	w := healthy()
	ofFleet, ofNode := health.Finding{Code: codeBackupFork}, health.Finding{Code: codeSecretKeys, Subject: "b"}
	w.Nodes[1].FindingsIncomplete = true
	found := moduleFindings(w.input())
	require.Len(t, found, 1)
	require.Contains(t, found[0].Summary, "b's modules timed out")
	require.Equal(t, Examine(healthy().input()).Count(diagnosis.Skipped)+1, Examine(w.input()).Count(diagnosis.Skipped))
	require.Empty(t, alarmsOf(w.input()).Active)
	require.False(t, alarmsOf(w.input()).Ended(ofNode))
	require.True(t, alarmsOf(w.input()).Ended(ofFleet), "the other nodes have checked it")

	w.Nodes[0].FindingsIncomplete, w.Nodes[2].FindingsIncomplete = true, true
	require.False(t, alarmsOf(w.input()).Ended(ofFleet))
	require.True(t, alarmsOf(w.input()).Ended(health.Finding{Code: codeSchema}))
}

func TestDatabaseOutageDuringMaintenanceCountsAsPlanned(t *testing.T) {
	w := healthy()
	require.Empty(t, outageOf(w.input().Status).Active)
	w.health.Own.PGWritable = false
	require.Equal(t, health.CodePostgresMissing, outageOf(w.input().Status).Active[0].Code)
	w.health.View.Maintenance = fsm.ReadOnly
	require.Empty(t, outageOf(w.input().Status).Active)
}

func TestSeverityRisesAsTheArtifactStoreFills(t *testing.T) {
	const gib = 1 << 30
	for space, want := range map[diagnosis.Space]health.Severity{
		{}:                                 "",
		{Size: 100 * gib, Free: 11 * gib}:  "",
		{Size: 4000 * gib, Free: 21 * gib}: "",
		{Size: 100 * gib, Free: 9 * gib}:   warning,
		{Size: 100 * gib, Free: 1 << 20}:   failure,
		{Size: 100 * gib, Free: 50 * gib, Inodes: 1e6, FreeInodes: 5e4}: warning,
		{Size: 100 * gib, Free: 50 * gib, Inodes: 1e6}:                  failure,
	} {
		require.Equal(t, want, spaceSeverity(space), "%+v", space)
	}
}

func TestRetentionIsSuggestedWhenTheStoreGrows(t *testing.T) {
	in := Input{Database: DatabaseFacts{StoredBytes: largeStore}}
	require.Empty(t, storeSpace(in))
	in.Settings.KeepsAllReleases = true
	require.Contains(t, storeSpace(in)[0].Fix, retentionAdvice)
}

func TestDiskSpaceAlarmClearsWithHysteresis(t *testing.T) {
	for tenthsOfLimit, want := range map[uint64]bool{9: false, 11: false, 16: true} {
		w := healthy()
		for i := range w.Nodes {
			w.Nodes[i].StoreSpace = diagnosis.Space{Size: 100 << 30, Free: tenthsOfLimit << 30}
			w.Nodes[i].Machine.DiskFree = diskWarning * tenthsOfLimit / 10
		}
		require.Equal(t, want, alarmsOf(w.input()).Ended(health.Finding{Code: codeStoreSpace}))
		require.Equal(t, want, alarmsOf(w.input()).Ended(health.Finding{Code: codeDisk, Subject: "b"}))
	}
}

func TestDoctorTailorsLostDaemonAdviceToTheInstallMethod(t *testing.T) {
	w := healthy()
	w.health.Facts.Peers[1].ContactMS = 9000
	w.health.View.Members[1].Endpoint = "[fd00::12]:7443"
	require.Contains(t, alarmsOf(w.input()).Active[0].Fix, "forgeyard cluster remove --force b")
	w.health.Installed = true
	require.Contains(t, alarmsOf(w.input()).Active[0].Fix, "forgeyard fleet replace fd00::12")
	require.NotContains(t, w.input().Status.Findings[0].Fix, "cluster remove")
}
