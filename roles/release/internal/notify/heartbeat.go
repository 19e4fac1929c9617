// The heartbeat. A dead fleet sends nothing, so a living one calls a monitor, which raises the alarm when the calls stop.

package notify

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/release/internal/publish"
)

// The pauses end half a tick early, so that a tick which comes a moment too soon is not skipped.
const (
	beatPause      = time.Minute - watchEvery/2
	beatRetryPause = 2*watchEvery - watchEvery/2
)

// Heartbeat reads the URL, and returns the service that calls it.
func Heartbeat(host module.Host, url config.SecretRef, transport http.RoundTripper) (actors.Service, error) {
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
		err := sender.Get(call)
		if err != nil {
			next, err = now.Add(beatRetryPause), fmt.Errorf("call the URL of notify.heartbeat: %w", err)
		}
		actors.ReportEvery(ctx, time.Minute, err)
	}
	return actors.Service{Name: "heartbeat", Run: func(ctx context.Context) error { return watch(ctx, beat) }}, err
}

// beats reports whether the fleet works and this daemon is the one to say so. The role's owner is preferred to the leader,
// because a role moves away from a daemon that cannot write.
func beats(host module.Host) bool {
	v := host.Coordination.View()
	writable, _ := host.Store.Writable()
	return writable && !v.Stale(host.Now()) && cmp.Or(v.Role(fsm.ReleaseCoordinator).Owner, v.KnownLeader) == host.Self.Node
}
