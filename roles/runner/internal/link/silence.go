// This file disconnects from a daemon that has died silently, before the connection times out.
//
// Silence alone is weak evidence: the agent or the daemon may only be busy. So the agent asks other daemons, and reconnects as soon as one of them reports
// that the silent daemon was its Raft leader and is unreachable.

package link

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/redial"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

const (
	// keepAlive is how long QUIC lets an agent's connection be silent before it probes the daemon.
	keepAlive = 500 * time.Millisecond
	// checksPerProbe is the number of times that the connection is checked between two probes.
	checksPerProbe = 5
	// maxWitnesses is how many other daemons the agent asks at once whether its own daemon has died.
	maxWitnesses = 2
)

// silenceWatch detects that the connected daemon has died without closing the connection.
type silenceWatch struct {
	cfg      Config
	endpoint string
	welcome  wire.Welcome
	outbox   *wire.Outbox // the queue through which probes are sent
}

// run blocks until the daemon is known to be dead, and then returns a *redial.Moved. If ctx is done first, it returns the context's cause.
func (w silenceWatch) run(ctx context.Context, conn wire.Connection) error {
	// Probe the daemon only if QUIC's keep-alives are too infrequent to detect a failure within the daemons' leader timeout (Patience).
	period := min(w.welcome.Patience, keepAlive)
	look := time.NewTicker(period / checksPerProbe)
	defer look.Stop()
	var asking sync.WaitGroup
	defer asking.Wait()
	stopAsking := func() {}
	defer func() { stopAsking() }()
	gone := make(chan string, 1)
	var seen uint64
	for silent, doubted := 0, false; ; {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case witness := <-gone:
			return &redial.Moved{To: witness}
		case <-look.C:
		}
		packets, roundTrip := conn.Received()
		silent++
		if packets != seen {
			stopAsking()
			seen, silent, doubted = packets, 0, false
		}
		switch {
		case silent == checksPerProbe-2 && period < keepAlive:
			w.outbox.Post(wire.Message{Probe: true})
		case !doubted && time.Duration(silent)*period/checksPerProbe > period+2*roundTrip:
			doubt, cancel := context.WithCancel(ctx)
			stopAsking, doubted = cancel, true
			asking.Go(func() { w.askWitnesses(doubt, gone) })
		}
	}
}

// askWitnesses asks other daemons whether they can reach the daemon to which this agent is connected.
// The address of the first one that says no is sent on "gone".
func (w silenceWatch) askWitnesses(ctx context.Context, gone chan<- string) {
	cfg := w.cfg
	others := slices.DeleteFunc(redial.Expand(ctx, cfg.Endpoints, cfg.Resolve), func(e string) bool { return e == w.endpoint })
	var asking sync.WaitGroup
	defer asking.Wait()
	var first sync.Once
	for _, witness := range others[:min(len(others), maxWitnesses)] {
		asking.Go(func() {
			link, err := cfg.Dialer.Dial(ctx, witness)
			if err != nil {
				return
			}
			defer link.Close()
			chosen := false
			if link.Send(ctx, wire.Message{Doubt: &wire.Doubt{Node: w.welcome.Node}}) == nil {
				if m, err := link.Receive(ctx); err == nil && m.Gone {
					first.Do(func() {
						select {
						case gone <- witness:
							chosen = true
						default: // Another daemon's answer is already in the channel.
						}
					})
				}
			}
			// Close unused connections, because each would cost its daemon two keep-alive packets a second.
			if conn, ok := link.(wire.Connection); ok && !chosen {
				conn.Disconnect()
			}
		})
	}
}
