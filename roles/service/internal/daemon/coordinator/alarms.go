// Failures after the watch: which of them are news, and storing their notifications. Nothing is rolled back for them.

package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	judgeEvery = 10 * time.Second
	// newsAfter is how long a failure or a recovery must last to be news. Hosts reconnect sooner after a failover.
	newsAfter = time.Minute
	// alarmPrefix begins the subjects in forge.conditions that this file keeps.
	alarmPrefix = "running/"
)

// newsKind is a News of roles/release/model, which this role may not import.
type newsKind string

const (
	serviceFailing      newsKind = "service.failing"
	serviceMended       newsKind = "service.mended"
	taskFailed          newsKind = "task.failed"
	taskMended          newsKind = "task.mended"
	hostLost            newsKind = "host.lost"
	hostMended          newsKind = "host.mended"
	diskLow             newsKind = "disk.low"
	diskMended          newsKind = "disk.mended"
	certificateExpiring newsKind = "certificate.expiring"
	certificateReplaced newsKind = "certificate.replaced"
)

// verdict is the state of one thing that can fail.
type verdict struct {
	kind    newsKind // "": it is neither failing nor sound for certain, so what was last said of it stands
	failing bool
	subject string // of the notification
	cause   string
	of      *record.Environment
}

// verdicts judges the environments that serve, by the subjects of their conditions. counts are ordered by their minute.
func verdicts(s record.Snapshot, counts []record.RequestCount) map[string]verdict {
	countsOf, all := map[string][]record.RequestCount{}, map[string]verdict{}
	for _, c := range counts {
		countsOf[c.Environment] = append(countsOf[c.Environment], c)
	}
	for _, e := range s.Environments {
		if e.Deleted || !e.Serves() {
			continue
		}
		add := func(what, subject string, v verdict) {
			v.of, v.subject = e, subject
			all[alarmPrefix+e.Name+" "+what] = v
		}
		var present, lost []string
		for _, h := range s.Hosts {
			// A host of the first rollout can be lost before it has reported that it serves.
			ranHere := e.Reports[h.Name].Serving != "" || slices.Contains(e.Live.Progress.Hosts, h.Name)
			if member := e.Member(h); member && h.Present {
				present = append(present, h.Name)
			} else if member && ranHere {
				lost = append(lost, describeLost(h))
			}
		}
		add("service", e.Name, judgeService(e, present, countsOf[e.Name], s.Now))
		add("hosts", e.Name, judgeHosts(present, lost))
		add("disks", e.Name, judgeDisks(e, s.Hosts))
		if e.Settings.Backup != nil {
			add("backup", "the backup of "+e.Name, judgeBackup(e, s.Now))
		}
		for _, d := range e.Domains {
			if d.TLS == model.TLSOwn && d.Certificate != nil { // the domains of one wildcard share a verdict
				add("certificate "+d.Certificate.Name, d.Certificate.Name, judgeCertificate(d, s.Now))
			}
		}
	}
	return all
}

// judgeService leaves a rollout and its watch to their own notifications. A recovery needs more than the end of the
// failure, so that a service near a limit sends no stream of messages.
func judgeService(e *record.Environment, present []string, counts []record.RequestCount, now time.Time) verdict {
	since := *e.Live.FinishedAt
	if n := e.Newest; n != nil && (n.State == model.Reverted || n.State == model.Failed) && n.FinishedAt.After(since) {
		since = *n.FinishedAt // its canary may have answered with errors
	}
	watching := slices.ContainsFunc(present, func(host string) bool { return e.Reports[host].Watching })
	if e.Running != nil || watching || now.Sub(since) < time.Minute { // the first minute that counts has not begun
		return verdict{}
	}
	failing := func(format string, args ...any) verdict {
		return verdict{kind: serviceFailing, failing: true, cause: strings.TrimSuffix(fmt.Sprintf(format, args...), ": ")}
	}
	sound := len(present) > 0
	for _, host := range present {
		r := e.Reports[host]
		if process, restarts := r.MostRestarted(); restarts >= wire.CrashLimit {
			return failing("%s was restarted %d times within ten minutes on %s: %s", process, restarts, host, r.Problem)
		} else if r.GaveUp {
			return failing("%s does not serve what is live: %s", host, r.Problem)
		} else if !r.Healthy && r.Problem != "" {
			return failing("it is not healthy on %s: %s", host, r.Problem)
		}
		sound = sound && r.Healthy && r.Restarts == 0
	}
	switch requests, errors := latestRequests(counts, since, now); {
	case requests >= wire.MinRequests && errors*2 > requests:
		return failing("%d of its last %d requests were answered with 500 or above", errors, requests)
	case sound && errors*4 <= requests:
		return verdict{kind: serviceMended}
	}
	return verdict{}
}

// latestRequests sums the present minute and the one before, and as many earlier ones as it takes to have
// wire.MinRequests. It leaves out the minutes that began before since.
func latestRequests(counts []record.RequestCount, since, now time.Time) (requests, errors int64) {
	for _, c := range slices.Backward(counts) {
		if c.Minute.Before(since) || requests >= wire.MinRequests && now.Sub(c.Minute) >= 2*time.Minute {
			break
		}
		requests, errors = requests+c.Requests, errors+c.Errors
	}
	return requests, errors
}

// describeLost names an absent host, with the cause if that is known.
func describeLost(h model.Host) string {
	if strings.HasPrefix(h.KeeperError, record.CertificateExpired) {
		return h.Name + " (" + h.KeeperError + ")"
	}
	return h.Name
}

func judgeHosts(present, lost []string) verdict {
	switch {
	case len(lost) > 0:
		cause := fmt.Sprintf("absent: %s; present: %d of %d hosts", record.Names(lost), len(present), len(present)+len(lost))
		return verdict{kind: hostLost, failing: true, cause: cause}
	case len(present) > 0:
		return verdict{kind: hostMended}
	}
	return verdict{kind: hostLost, failing: true, cause: "no host that has its labels is present, so nothing serves it"}
}

// judgeDisks takes a disk for recovered only well above the limit, so that one near the limit sends no stream of messages.
func judgeDisks(e *record.Environment, hosts []model.Host) verdict {
	roomy := true
	for _, h := range hosts {
		if !e.Member(h) {
			continue
		}
		roomy = roomy && h.Present
		for _, d := range h.DisksOf(e.Name) {
			if d.Low() {
				return verdict{kind: diskLow, failing: true, cause: fmt.Sprintf("on %s, %s", h.Name, d)}
			}
			d.Free, d.FreeInodes = d.Free/3*2, d.FreeInodes/3*2
			roomy = roomy && !d.Low()
		}
	}
	if roomy {
		return verdict{kind: diskMended}
	}
	return verdict{}
}

// judgeBackup also covers a backup that never starts, for which no task fails.
func judgeBackup(e *record.Environment, now time.Time) verdict {
	if overdue := e.BackupOverdue(now); overdue != "" {
		return verdict{kind: taskFailed, failing: true, cause: "it is overdue: " + overdue}
	}
	return verdict{kind: taskMended}
}

func judgeCertificate(d record.Domain, now time.Time) verdict {
	if !d.ExpiresSoon(now) {
		return verdict{kind: certificateReplaced}
	}
	c := d.Certificate
	cause := fmt.Sprintf("it is valid until %s; store a new one with: forgeyard domain set %s --cert FILE --key FILE",
		c.NotAfter.UTC().Format("2006-01-02 15:04 UTC"), c.Name)
	return verdict{kind: certificateExpiring, failing: true, cause: cause}
}

// alarms remembers since when verdicts have differed from what people were last told. A successor begins anew, which
// delays a notification by newsAfter at most.
type alarms struct {
	judgedAt time.Time
	differs  map[string]time.Time // by subject
}

// news returns the subjects whose verdict has differed for long enough. told has those that were last reported as failing.
func (a *alarms) news(all map[string]verdict, told []string, now time.Time) (subjects []string) {
	if now.Sub(a.judgedAt) > 3*judgeEvery { // the database was away, and the hosts could not report meanwhile
		a.differs = nil
	}
	differs := map[string]time.Time{}
	for subject, v := range all {
		if v.kind != "" && v.failing != slices.Contains(told, subject) {
			if differs[subject] = cmp.Or(a.differs[subject], now); now.Sub(differs[subject]) >= newsAfter {
				subjects = append(subjects, subject)
			}
		}
	}
	a.judgedAt, a.differs = now, differs
	slices.Sort(subjects)
	return subjects
}

const (
	toldSQL = `SELECT subject FROM forge.conditions WHERE trouble <> '' AND subject ^@ '` + alarmPrefix + `'`
	// erringSQL leaves out the environments without an error, whose counts change no verdict.
	erringSQL = record.RequestCountsSQL + `AND environment IN (SELECT environment FROM forge.request_counts WHERE errors > 0) ORDER BY minute`
	alarmSQL  = `
SELECT forge.report_condition($1, 0, $2, forge.commit_facts(forge.release_build($3, $4)) || jsonb_build_object(
         'kind', $5::text, 'project', $3::text, 'subject', $6::text, 'version', nullif($4, ''), 'cause', nullif($7, ''),
         'link', '/console/environments/' || $8))`
)

// raiseAlarms stores the notifications that are due, if it is time to look for them.
func (r *run) raiseAlarms(ctx context.Context, g cluster.RoleGuard, s record.Snapshot) error {
	if r.View().Feature < fsm.Feature4 || s.Now.Sub(r.alarms.judgedAt).Abs() < judgeEvery {
		return nil
	}
	var told []string
	var counts []record.RequestCount
	err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		query.Column(b, &told, toldSQL)
		query.Structs(b, &counts, erringSQL)
	})
	if err != nil {
		return fmt.Errorf("read the conditions of running services: %w", err)
	}
	all := verdicts(s, counts)
	news := r.alarms.news(all, told, s.Now)
	// What was stopped or taken away has not recovered, so it ends without a message.
	gone := slices.DeleteFunc(told, func(subject string) bool {
		environment, _, _ := strings.Cut(strings.TrimPrefix(subject, alarmPrefix), " ")
		return all[subject].of != nil || s.Unreadable[environment] != nil
	})
	if len(news)+len(gone) == 0 {
		return nil
	}
	return r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.conditions SET trouble = '' WHERE subject = ANY ($1)`, gone)
		for _, subject := range news {
			v, version := all[subject], ""
			if v.kind == serviceFailing || v.kind == serviceMended { // the others are no matter of a commit
				version = v.of.Live.Revision.Version
			}
			b.Queue(alarmSQL, subject, v.failing, v.of.Settings.Project(), version, v.kind, v.subject, v.cause, v.of.Name)
		}
	})
}
