// This file builds the notifications about a live environment.

package coordinator

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// newsKind duplicates the type News of roles/release/model, which this role may not import.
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
	environmentRestored newsKind = "environment.restored"
)

// message holds the fields of a Notification (see roles/release/model) that this package fills in.
type message struct {
	Kind    newsKind `json:"kind"`
	Project string   `json:"project"`
	Subject string   `json:"subject"`
	Version string   `json:"version,omitempty"`
	Code    string   `json:"code,omitempty"`
	Down    bool     `json:"down,omitempty"`
	Cause   string   `json:"cause,omitempty"`
	Fix     string   `json:"fix,omitempty"`
	Link    string   `json:"link"`

	Host         string   `json:"host,omitempty"`
	Disk         string   `json:"disk,omitempty"`
	Environments []string `json:"environments,omitempty"`
}

func messageAbout(environment string) message {
	return message{Project: path.Dir(environment), Subject: environment, Link: "/console/environments/" + environment}
}

// messageAboutDisk builds the notification about a disk. Its subject is one of the environments on that disk, because
// receivers choose their notifications by environment.
func messageAboutDisk(d judge.Disk) message {
	m := message{Subject: d.Host}
	if len(d.Users) > 0 {
		m = messageAbout(d.Users[0])
	}
	m.Host, m.Disk, m.Environments, m.Link = d.Host, d.Path, d.Users, "/console/environments"
	return m
}

// queue adds a statement to b that stores m as a notification. The statement adds details of the commit from which m.Version was built.
func (m message) queue(b *pgx.Batch) {
	b.Queue(`INSERT INTO forge.notifications (id, message)
		VALUES (gen_random_uuid(), jsonb_strip_nulls(forge.commit_facts(forge.release_build($1, $2))) || $3)`, m.Project, m.Version, m)
}

// message builds the notification that announces the alarm's problems or, if it has none, that the alarm is over.
func (a alarm) message(s record.Snapshot) message {
	m := messageAbout(a.Name)
	var raised, ended newsKind
	switch a.topic {
	case judge.TopicService:
		raised, ended = serviceFailing, serviceMended
		if a.State != "" { // Only service alarms name a version, because other alarms are unrelated to the deployed commit.
			m.Version = a.Environment.Live.Revision.Version
		}
	case judge.TopicHosts:
		raised, ended = hostLost, hostMended
		m.Cause = a.leftBehind(s)
	case judge.TopicDisks:
		raised, ended = diskLow, diskMended
		m = messageAboutDisk(a.disk)
	case judge.TopicBackup:
		raised, ended = taskFailed, taskMended
		m.Subject = "the backup of " + a.Name
	case judge.TopicDrill:
		raised, ended = taskFailed, taskMended
		m.Subject = "the restore drill of " + a.Name
	default:
		raised, ended = certificateExpiring, certificateReplaced
		m.Subject = strings.TrimPrefix(string(a.topic), string(judge.TopicCertificate))
	}
	if len(a.problems) == 0 {
		m.Kind = ended
		return m
	}
	worst := a.problems[0]
	m.Kind = raised
	m.Code, m.Down, m.Fix = worst.Code, worst.Down, worst.Fix
	m.Cause = a.cause()
	return m
}

// cause describes an alarm's problems for a notification, starting with those that have not been
// reported before. If the worst problem is a new outage, it describes only that.
func (a alarm) cause() string {
	if worst := a.problems[0]; worst.Down && !a.knows(worst) {
		return worst.Detail
	}
	var fresh, known []string
	for _, p := range a.problems {
		if a.knows(p) {
			known = append(known, p.Detail)
		} else {
			fresh = append(fresh, p.Detail)
		}
	}
	const most = 5
	details := append(fresh, known...)
	if len(details) > most {
		details = append(details[:most], fmt.Sprintf("and %d more", len(details)-most))
	}
	return strings.Join(details, "; ")
}

// leftBehind returns a note for an environment's recovery notification, listing the hosts that are still absent. It returns "" if all hosts are back.
func (a alarm) leftBehind(s record.Snapshot) string {
	_, gone := s.Select(a.Environment.Live.Selector)
	for _, cause := range a.told {
		if host, wasAbsent := strings.CutPrefix(cause, judge.CodeAbsent+":"); wasAbsent && !s.Host(host).Present {
			gone = append(gone, host)
		}
	}
	if len(gone) == 0 {
		return ""
	}
	slices.Sort(gone)
	return "still absent, or removed: " + record.Names(slices.Compact(gone))
}

// restoredMessage returns the notification that an environment is live after being restored from a backup.
func restoredMessage(r model.Receipt, home string) message {
	m := messageAbout(r.Environment)
	m.Kind = environmentRestored
	m.Cause = fmt.Sprintf("%s has restored the snapshot %s on %s", r.RequestedBy, r.Snapshot,
		cmp.Or(home, "its server"))
	m.Link += "?rollout=" + r.Rollout
	return m
}
