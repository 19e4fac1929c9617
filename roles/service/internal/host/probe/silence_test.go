// This file tests when a process whose probes time out is reported, and when the keeper gives up on it.

package probe

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// stalling is a fake process that stops answering probes after ten seconds, and answers again at stalling.recovers. It also implements Observer.
type stalling struct {
	began       time.Time
	recovers    time.Duration
	neverCloses bool
	noRoute     bool
	events      []string
}

func (s *stalling) stalled() bool {
	age := time.Since(s.began)
	return age >= 10*time.Second && age < s.recovers
}

func (s *stalling) Transport(model.Protocol) http.RoundTripper { return s }
func (s *stalling) Connect(context.Context, string) error      { return nil }

func (s *stalling) RoundTrip(r *http.Request) (*http.Response, error) {
	if s.stalled() {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return httptest.NewRecorder().Result(), nil
}

func (s *stalling) Ping(ctx context.Context, address string) error {
	if err := s.CheckRoute(ctx, address); err != nil || !s.stalled() && !s.neverCloses {
		return err
	}
	<-ctx.Done()
	return ErrNotClosed
}

func (s *stalling) CheckRoute(context.Context, string) error {
	if s.noRoute && s.stalled() {
		return ErrNoRoute
	}
	return nil
}

func (s *stalling) note(event string) {
	s.events = append(s.events, fmt.Sprintf("%s %.0f", event, time.Since(s.began).Seconds()))
}

func (s *stalling) Healthy()                    { s.note("healthy") }
func (s *stalling) Unhealthy(error)             { s.note("failed") }
func (*stalling) Steady()                       {}
func (*stalling) Silent(bool)                   {}
func (*stalling) Warn(wire.WarningCode, string) {}

func (s *stalling) Unresponsive(why error) {
	if why == nil {
		s.note("responds")
	} else {
		s.note("unresponsive")
	}
}

func TestUnresponsiveProcessIsReportedAfterTwoProbes(t *testing.T) {
	const forever = time.Hour
	for name, c := range map[string]struct {
		process        stalling
		target         Target
		busy, visitors bool
		want           string // the events after the process first became healthy, with their times in seconds
	}{
		"frozen under traffic": {stalling{recovers: forever}, Target{Health: model.Health{HTTP: "/up"}}, true, false, "unresponsive 21, failed 89, restart 94"},
		"frozen while idle":    {stalling{recovers: forever}, Target{Health: model.Health{HTTP: "/up"}}, false, false, "unresponsive 21, failed 27, restart 81"},
		"no health path":       {stalling{recovers: forever}, Target{}, true, false, "unresponsive 21, failed 635, restart 640"},
		"a long export":        {stalling{recovers: 5 * time.Minute}, Target{}, true, false, "unresponsive 21, responds 303"},
		"a long batch":         {stalling{recovers: 5 * time.Minute}, Target{}, false, false, "unresponsive 21, responds 303"},
		"a slow forwarder":     {stalling{recovers: time.Minute, noRoute: true}, Target{InContainer: true}, true, true, ""},
		"one long request":     {stalling{recovers: 40 * time.Second}, Target{Health: model.Health{HTTP: "/up"}}, true, false, "unresponsive 21, responds 44"},
		"one missed probe":     {stalling{recovers: 12 * time.Second}, Target{Health: model.Health{HTTP: "/up"}}, true, false, ""},
		"busy with visitors":   {stalling{recovers: time.Minute}, Target{Health: model.Health{HTTP: "/up"}}, true, true, ""},
		"overloaded for long":  {stalling{recovers: forever}, Target{}, true, true, ""},
		"it never closes":      {stalling{neverCloses: true}, Target{}, false, false, ""},
		"a database without its route": {
			stalling{recovers: 30 * time.Second, noRoute: true}, Target{InContainer: true, Protocol: model.ProtocolTCP}, false, false,
			"unresponsive 11, failed 12, healthy 30",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, target := &c.process, c.target
			s.began, target.Health.Within = time.Now(), model.Duration(time.Minute)
			target.Busy = func() bool { return c.busy }
			if c.visitors {
				target.Answers = func() int64 { return int64(time.Since(s.began) / time.Second) }
			}
			ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
			defer cancel()
			require.Error(t, Port(s, target, s).Monitor(ctx, target.Health, s))
			if ctx.Err() == nil {
				s.note("restart")
			}
			assert.Equal(t, c.want, strings.Join(s.events[1:], ", "), name)
		})
	}
}
