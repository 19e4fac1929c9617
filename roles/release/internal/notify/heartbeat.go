// This file sends periodic heartbeats to an external monitor. A fleet that is down cannot report that
// itself, so the monitor raises the alarm when the heartbeats stop.

package notify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/release/internal/publish"
)

// These are the pauses after a successful and a failed heartbeat. They are checked once per watchEvery. Each
// is half an interval short, so that a slightly early timer does not delay the heartbeat until the next check.
const (
	beatPause      = time.Minute - watchEvery/2
	beatRetryPause = 2*watchEvery - watchEvery/2
)

// Heartbeat reads the monitor's URL from its secret, and returns the service that calls that URL periodically.
func (n Notifier) Heartbeat(host module.Host, url config.SecretRef, transport http.RoundTripper) (actors.Service, error) {
	target, err := readSecret(url)
	if err != nil {
		return actors.Service{}, err
	}
	if _, ok := parseWebURL(target); !ok {
		return actors.Service{}, fmt.Errorf("%s must hold one http:// or https:// URL", url)
	}
	sender, err := publish.NewSender(target, "", transport)
	var next time.Time
	beat := func(ctx context.Context) {
		now := host.Now()
		if now.Before(next) || !beats(host) {
			return
		}
		call, cancel := context.WithTimeout(ctx, publish.CallTimeout)
		defer cancel()
		next = now.Add(beatPause)
		if n.reachesNobody(call) {
			actors.ReportEvery(ctx, time.Minute, errors.New("the heartbeat is not sent, because notifications reach no receiver"))
			return
		}
		err := callMonitor(call, sender)
		if err != nil {
			next, err = now.Add(beatRetryPause), fmt.Errorf("call the URL of notify.heartbeat: %w", err)
		}
		actors.ReportEvery(ctx, time.Minute, err)
	}
	return actors.Service{Name: "heartbeat", Run: func(ctx context.Context) error { return watch(ctx, beat) }}, err
}

// callMonitor sends one heartbeat. It also fails on the responses with which Healthchecks and Uptime Kuma report an
// unknown check.
func callMonitor(ctx context.Context, sender publish.Sender) error {
	answer, err := sender.Get(ctx)
	if err == nil && (strings.Contains(answer, "OK (not found)") || strings.Contains(answer, `"ok":false`)) {
		return fmt.Errorf("the monitor does not know this heartbeat URL, so the fleet is not monitored; it answered %s", answer)
	}
	return err
}

// silencedTooLong reports whether the cluster has been in FullMaintenance, which stops all notifications, for more than an hour.
func silencedTooLong(v fsm.View, now time.Time) bool {
	note := v.MaintenanceNote
	return v.Maintenance == fsm.FullMaintenance && now.Sub(time.UnixMilli(int64(note.Since))).Abs() > time.Hour
}

// beats reports whether this daemon should send the fleet's heartbeat notification, which is sent only while
// the fleet works. The sender is the owner of the ReleaseCoordinator role, or the Raft leader if there is no
// owner. The owner is preferred because a role moves away from a daemon that cannot write to PostgreSQL.
func beats(host module.Host) bool {
	v := host.Coordination.View()
	writable, _ := host.Store.Writable()
	works := writable && !v.Stale(host.Now()) && !silencedTooLong(v.View, host.Now())
	return works && cmp.Or(v.Role(fsm.ReleaseCoordinator).Owner, v.KnownLeader) == host.Self.Node
}
