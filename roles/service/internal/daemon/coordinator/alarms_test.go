// This file tests which problems of a live environment cause a notification.

package coordinator

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// watched is a test environment on two hosts, together with the notifications sent about it.
type watched struct {
	record.Snapshot
	alarms alarms
	told   map[string]string
}

func newWatched() *watched {
	w := &watched{told: map[string]string{}}
	w.Now = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	e := &record.Environment{Name: "shop/live", Reports: map[string]wire.Report{}}
	e.Live = &record.Rollout{ID: "r", Instance: "i", Selector: []string{"web"}, FinishedAt: new(w.Now.Add(-time.Hour))}
	for _, name := range []string{"web1", "web2"} {
		w.Hosts = append(w.Hosts, model.Host{Name: name, Labels: e.Live.Selector, Present: true})
		e.Reports[name] = wire.Report{Decision: "r", Serving: "i", Healthy: true}
	}
	e.NoteSelected(w.Hosts)
	w.Environments = append(w.Environments, e)
	return w
}

// messagesAfter runs the given number of health evaluations, and returns the resulting messages.
func (w *watched) messagesAfter(judgements int) (heard string) {
	for range judgements {
		w.Now = w.Now.Add(judgeEvery)
		all := alarmsOf(w.Snapshot, nil, w.told)
		for _, subject := range w.alarms.news(all, w.Now) {
			m := all[subject].message(w.Snapshot)
			w.told[subject] = all[subject].trouble(m)
			heard += fmt.Sprintf("[%s down=%t %s]", m.Kind, m.Down, m.Cause)
		}
	}
	return heard
}

func TestOnlyALastingHealthChangeCausesANotification(t *testing.T) {
	w := newWatched()
	w.Hosts[0].Present = false
	require.Empty(t, w.messagesAfter(6))
	w.Hosts[0].Present = true
	require.Empty(t, w.messagesAfter(1))
	w.Hosts[0].Present = false
	require.Empty(t, w.messagesAfter(6), "the time begins anew")
	w.Now = w.Now.Add(time.Hour)
	require.Empty(t, w.messagesAfter(6), "an outage of the database does not count")
	require.Equal(t, "[host.lost down=false web1 is absent]", w.messagesAfter(1))
	require.Empty(t, w.messagesAfter(20), "people know")
	w.Hosts[0].Present = true
	require.Equal(t, "[host.mended down=false ]", w.messagesAfter(7))
}

func TestLosingTheLastHostTriggersAnotherNotification(t *testing.T) {
	w := newWatched()
	w.Hosts[0].Present = false
	w.messagesAfter(20)
	for range 2 {
		w.Hosts[1].Present = false
		require.Regexp(t, `^\[host.lost down=true all its hosts are absent: web1, web2[^[]*$`, w.messagesAfter(20))
		w.Hosts[1].Present = true
		require.Equal(t, "[host.lost down=false web1 is absent]", w.messagesAfter(20))
	}
	w.Hosts = w.Hosts[1:]
	require.Equal(t, "[host.mended down=false still absent, or removed: web1]", w.messagesAfter(20))
}

func TestDiskProblemIsAnnouncedWhenItGetsWorse(t *testing.T) {
	w := newWatched()
	for _, step := range []struct {
		freeGiB int64
		want    string
	}{{9, "is nearly full"}, {11, "^$"}, {9, "^$"}, {0, "is full"}, {9, "^$"}, {20, "disk.mended"}, {0, "is full"}, {9, "^$"}} {
		w.Hosts[0].Disks = []model.Disk{{Size: 100 << 30, Free: step.freeGiB << 30}}
		require.Regexp(t, step.want, w.messagesAfter(20))
	}
}

func TestEachLowDiskCausesOneNotification(t *testing.T) {
	w := newWatched()
	for i := range 7 {
		e := *w.Environments[0]
		e.Name = fmt.Sprint("other/", i)
		w.Environments = append(w.Environments, &e)
	}
	const full = "[disk.low down=false web1: the disk of %s is full: 0 B of 100 GiB free]"
	root, data := model.Disk{Path: "/root", Size: 100 << 30}, model.Disk{Path: "/data", Size: 100 << 30}
	w.Hosts[0].Disks = []model.Disk{root}
	require.Equal(t, fmt.Sprintf(full, "/root"), w.messagesAfter(20))
	w.Hosts[0].Disks = []model.Disk{root, data}
	require.Equal(t, fmt.Sprintf(full, "/data"), w.messagesAfter(20))

	w.Hosts[0].Disks = nil
	require.Empty(t, w.messagesAfter(20), "a disk that is not reported has not recovered")
	require.Len(t, alarmsOf(w.Snapshot, nil, w.told), 2)
	w.Environments = w.Environments[1:]
	data.Free = 50 << 30
	w.Hosts[0].Disks = []model.Disk{root, data}
	require.Equal(t, "[disk.mended down=false ]", w.messagesAfter(20))
	w.Hosts = w.Hosts[1:]
	require.Empty(t, alarmsOf(w.Snapshot, nil, w.told), "the alarm of a removed host is dropped")
}

func TestHostVersionMismatchTriggersANotification(t *testing.T) {
	w := newWatched()
	reports := w.Environments[0].Reports
	reports["web1"] = wire.Report{Serving: "old", Version: "1", Healthy: true}
	require.Contains(t, w.messagesAfter(20), "service.failing down=false web1 serves 1")
	reports["web2"] = wire.Report{Serving: "lost", Version: "3", Healthy: true, Holds: true}
	require.Contains(t, w.messagesAfter(20), "service.failing down=false web2 runs 3")
	w.Strays = []record.Report{{Host: "web1", Report: wire.Report{Environment: "blog/live", Serving: "i", Version: "7"}}}
	require.Contains(t, w.messagesAfter(20), "web1 runs 7, and the database does not have the environment")
}

func TestBackupProblemsRaiseAlarmsEvenIfNoTaskFailed(t *testing.T) {
	w := newWatched()
	e := w.Environments[0]
	e.SetAt, e.Home.Host = w.Now, "web1"
	delete(e.Reports, "web2")
	e.Settings.Backup = &model.Backup{Repository: "/backups"}
	e.LastBackup.Repository = "/backups"
	require.Empty(t, w.messagesAfter(20))
	e.LastBackup.Fork.Description = "another fleet also stores snapshots"
	require.Contains(t, w.messagesAfter(20), "task.failed down=false another fleet")
	w.Now = w.Now.AddDate(0, 0, 2)
	require.Contains(t, w.messagesAfter(20), "task.failed down=false the backup is overdue")
}

func TestUnhealthyProcessRaisesAnAlarmBeforeItsRestart(t *testing.T) {
	w := newWatched()
	e := w.Environments[0]
	e.Live.FinishedAt = new(w.Now) // A recent rollout must not delay this alarm. It delays only the alarms that are based on request counts.
	e.Reports["web2"] = wire.Report{Decision: "r", Serving: "i", Problem: "it has answered nobody"}
	require.Empty(t, w.messagesAfter(3))
	require.Equal(t, "[service.failing down=false it is not healthy on web2: it has answered nobody]", w.messagesAfter(1))
}

func TestHostThatIsCatchingUpCausesNoNotification(t *testing.T) {
	w := newWatched()
	reports := w.Environments[0].Reports
	w.Environments[0].Live.Number = 2
	for _, r := range []wire.Report{{CatchingUp: true}, {CatchingUp: true, Number: 1, Serving: "old", Healthy: true}} {
		reports["web2"] = r
		w.Environments[0].Orders = map[string]record.Order{"web2": {StampedAt: w.Now}}
		require.Empty(t, w.messagesAfter(60))
		require.Empty(t, judge.Summarize(w.Snapshot, nil).Findings())
	}
	reports["web2"] = wire.Report{Problem: "2 is not downloaded and started after 15m0s"}
	require.Contains(t, w.messagesAfter(7), "web2 serves nothing: 2 is not downloaded")
}

func TestReplacementIsAdvisedForAHostThatHasDiedWithItsDaemon(t *testing.T) {
	members := []fsm.Member{{Name: "a"}, {Name: "b"}, {Name: "c"}}
	advice := func(h model.Host) string {
		return adviseReplacement([]string{"a"}, record.Snapshot{Hosts: []model.Host{h}}, members)
	}
	require.Contains(t, advice(model.Host{Name: "a"}), "forgeyard fleet replace a")
	require.Contains(t, advice(model.Host{Name: "a", Node: "a"}), "forgeyard fleet replace a")
	require.Empty(t, advice(model.Host{Name: "a", Node: "b", KeeperError: "no keeper"}))
}
