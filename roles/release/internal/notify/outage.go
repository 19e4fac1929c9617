// This file sends the notification that the quorum or PostgreSQL is down. Normal notifications are stored first, which is impossible
// during such an outage, so a daemon sends this one directly. It needs no role for that, because sending changes nothing in the fleet.

package notify

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/release/internal/publish"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// watchEvery is how often a daemon looks for an outage, and whether a heartbeat is due.
const watchEvery = 10 * time.Second

// outage records what this daemon has told one notification receiver about an outage of the fleet. If the
// cause changes, it is still the same outage, and the new cause is reported only once it has persisted.
type outage struct {
	told            alarm // the outage that was last reported; zero if there is none
	began, overFrom time.Time
	cause           string // the error code that the last health check found
	causeFrom       time.Time
}

// due returns the health findings about an outage that should be sent to the notification receiver
// now, if any. It also reports whether the outage is over.
func (o *outage) due(found diagnosis.Alarms, ours bool, now time.Time) (news []health.Finding, ended bool) {
	if len(found.Active) > 0 {
		o.began, o.overFrom = cmp.Or(o.began, now), time.Time{}
		if code := found.Active[0].Code; code != o.cause {
			o.cause, o.causeFrom = code, now
		}
		newCause := o.cause != o.told.Finding.Code && now.Sub(o.causeFrom) >= newsAfter
		if ours && now.Sub(o.began) >= newsAfter && (newCause || reminderDue(found.Active[0], o.told.ToldAt, now)) {
			return found.Active, false
		}
		return nil, false
	}
	o.began = time.Time{}
	if o.told.ToldAt.IsZero() || !found.Ended(o.told.Finding) {
		o.overFrom = time.Time{}
		return nil, false
	}
	if o.overFrom = cmp.Or(o.overFrom, now); now.Sub(o.overFrom) < newsAfter {
		return nil, false
	}
	return []health.Finding{o.told.Finding}, true
}

// OutageService returns a background actor that sends outage notifications to r. Each receiver has its
// own actor, so that a slow receiver does not delay the others.
func (f Fleet) OutageService(r Receiver) actors.Service {
	return actors.Service{Name: "outages-" + r.Name, Run: func(ctx context.Context) error {
		s := &outageSender{Fleet: f, receiver: r, file: filepath.Join(f.Host.DataDir, "outage-"+r.Name+".json")}
		if text, err := os.ReadFile(s.file); err == nil && json.Unmarshal(text, &s.told) != nil {
			s.told = alarm{} // Ignore a damaged file. At worst one message is repeated or missed.
		}
		return watch(ctx, s.step)
	}}
}

type outageSender struct {
	Fleet
	outage
	receiver Receiver
	file     string // the file in which the last reported outage is kept across restarts, which are common during an outage

	id       string // the id of the message that is being retried
	failures int
	retryAt  time.Time
}

func (s *outageSender) step(ctx context.Context) {
	found, ours := s.Doctor.Outage(ctx)
	now := s.Host.Now()
	news, ended := s.due(found, ours, now)
	if news == nil {
		s.id, s.failures, s.retryAt = "", 0, time.Time{}
	}
	if news == nil || now.Before(s.retryAt) {
		return
	}
	n := messages(news, ended, now)[0]
	s.id = cmp.Or(s.id, n.ID)
	n.ID, n.Cause = s.id, strings.TrimSuffix("as seen by "+s.Host.Self.Name+": "+n.Cause, ": ")
	if err := s.receiver.send(ctx, n, s.PublicURL); err != nil && !errors.Is(err, model.ErrRefused) {
		pause := publish.PauseAfter(s.failures, err)
		s.failures, s.retryAt = s.failures+1, now.Add(pause)
		actors.ReportEvery(ctx, pause, err)
		return
	}
	s.id = ""
	if ended {
		s.told = alarm{}
		actors.Report(ctx, os.RemoveAll(s.file))
		return
	}
	s.told = alarm{news[0], now}
	text, _ := json.Marshal(s.told) // Encoding strings and times cannot fail.
	actors.Report(ctx, atomicfile.Write(s.file, text, 0o600))
}

// watch calls step every watchEvery until ctx is cancelled.
func watch(ctx context.Context, step func(context.Context)) error {
	tick := tasks.NewTicker(watchEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			step(ctx)
		}
	}
}
