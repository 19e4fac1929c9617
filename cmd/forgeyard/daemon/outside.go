// What a daemon is given: its sockets, clock and logger, and the options of embedders and tests.

package daemon

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/migration"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/scheduler"
	"github.com/forgeyard/forgeyard/roles/service"
	"github.com/forgeyard/forgeyard/roles/source"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/echo"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Outside is everything that a daemon uses of the world. The daemon owns the
// sockets and listeners from New on and closes them in Stop.
type Outside struct {
	Cluster  net.PacketConn // nil in standalone mode
	Agents   net.PacketConn // nil in standalone mode without a certificate: agents demand one
	API      net.Listener   // TCP, loopback unless api.tls is set; nil serves none
	Admin    net.Listener   // administration socket; nil serves none
	Identity *pki.Identity  // nil in standalone mode without a certificate
	Probe    echo.Dial      // asks other nodes' ports for early election; nil: there is none

	Lifelines net.Listener      // TCP, on the address of Cluster: other voters hold lifelines to it; nil serves none
	Lifeline  echo.DialLifeline // reaches the leader's; nil holds none

	Tracer  trace.Tracer
	Logger  *slog.Logger
	Now     func() time.Time
	Exit    func(code int, reason string)
	Phase   func(part string) // hears which part starts or stops next; nil: nobody does
	Version server.Version

	ConfigWarnings []string    // for doctor
	Modules        []NewModule // an embedder's own, after the built-in ones

	MigrationSteps []migration.Step     // an embedder's backfills and contracts, in order
	Release        release.Destinations // an embedder's own publishers, beside those of the configuration

	Postgres  store.Dial                            // replaces the dialer of PostgreSQL in tests
	Disk      Disk                                  // between the Raft engine and its disk; empty in production
	Trailing  uint64                                // log entries that stay behind a snapshot; 0 in production: the engine's own number
	Applied   func(index uint64, hash [32]byte)     // hears the coordination state's hash after every entry; nil but for harnesses
	Watch     func(cluster.Backend) cluster.Backend // between the engine and who uses it; nil in production
	Scheduler scheduler.Config                      // durations; Store, Dispatched and Logger are filled in
	Deploy    deploy.Options                        // an embedder's Loader, and a harness's faults; empty in production
	Source    source.Options                        // a harness's forges and faults; empty in production
	Service   service.Options                       // a harness's faults; empty in production
	Receivers http.RoundTripper                     // replaces the HTTP transport of notifications in tests
	Actors    actors.Config                         // budget, back-off and AllowCrash; the rest is filled in
	Polling   bool                                  // hear other daemons by polling alone: a session that listens would stop virtual time
}

// Disk stands between the Raft engine and its disk, where a harness makes writes slow, fail or hang. Nil fields change nothing.
type Disk struct {
	Log       func(raftnode.Log) raftnode.Log
	Stable    func(raftnode.Stable) raftnode.Stable // term and vote
	Snapshots func(raftnode.Snapshots) raftnode.Snapshots
	Probe     func() error // replaces the write that measures the disk
}

// Start says how a daemon becomes a member when it is none yet.
type Start struct {
	Bootstrap bool             // create the cluster
	Token     membership.Token // join with this token; empty when none
}

// close closes what no part has taken over. Closing twice is harmless.
func (o Outside) close() error {
	var errs []error
	for _, c := range []interface{ Close() error }{o.Admin, o.API, o.Cluster, o.Agents, o.Lifelines} {
		if c == nil {
			continue
		}
		if err := c.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
