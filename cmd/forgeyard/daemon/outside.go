// This file defines what a daemon is given from outside: its sockets, clock and logger, and the options of embedders
// and tests.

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
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cluster/trace"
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

// Outside holds all of a daemon's external dependencies. From New on, the daemon owns the sockets and listeners, and it
// closes them in Stop.
type Outside struct {
	// Cluster is the UDP socket on which this daemon talks to other daemons. It is nil in standalone mode.
	Cluster net.PacketConn
	// Agents is the UDP socket for agents and hosts. It is nil in standalone mode without a certificate, because agents
	// require one.
	Agents net.PacketConn
	// API is the TCP listener of the HTTP API, which must be on loopback unless api.tls is set. It may be nil.
	API net.Listener
	// Admin is the listener of the administration socket. It may be nil.
	Admin net.Listener
	// Identity holds the node's certificate. It is nil in standalone mode without one.
	Identity *pki.Identity
	// Probe dials the ports of other nodes to find out whether the leader's process has died, so that an election can
	// start before the timeout. If it is nil, elections start only on a timeout.
	Probe echo.Dial

	// Lifelines is an optional TCP listener on the cluster address. Other voters keep an idle connection
	// to it, whose closing tells them that this process has died.
	Lifelines net.Listener
	// Lifeline dials a TCP connection to the leader that carries no data. When that connection closes,
	// this node knows that the leader's process has died. Lifeline may be nil.
	Lifeline echo.DialLifeline

	Tracer trace.Tracer
	Logger *slog.Logger
	Now    func() time.Time
	Exit   func(code int, reason string)
	// Phase is called with the name of each component of the daemon, before that component starts or stops. It may be nil.
	Phase   func(part string)
	Version model.Version

	// ConfigWarnings are warnings about the configuration, which `forgeyard cluster doctor` shows.
	ConfigWarnings []string
	// Modules are an embedder's modules, which are added after the built-in ones.
	Modules []NewModule

	// MigrationSteps are additional migration steps from a program that embeds the daemon. Each one
	// backfills data or removes a part of the schema. They run in the listed order.
	MigrationSteps []migration.Step
	// Release holds an embedder's publishers, in addition to the configured ones.
	Release release.Destinations

	// Postgres replaces the dialer for PostgreSQL in tests.
	Postgres store.Dial
	// Disk injects faults between Raft and its disk. It is empty in production.
	Disk Disk
	// Trailing is the number of Raft log entries that are kept after a snapshot. In production it is 0, which selects the default.
	Trailing uint64
	// Applied receives the hash of the coordination state after every entry. Only test harnesses set it.
	Applied func(index uint64, hash [32]byte)
	// Watch wraps the coordination backend, so that a test can observe its use. It is nil in production.
	Watch func(cluster.Backend) cluster.Backend
	// Scheduler sets the scheduler's durations. Its fields Store, Dispatched and Logger are ignored, because the daemon
	// sets them.
	Scheduler scheduler.Config
	// Deploy holds an embedder's loader of WebAssembly modules, and the faults that a test harness injects into
	// deployments. It is empty in production.
	Deploy deploy.Options
	// Source holds the Git hosting services (forges) and the faults that a test harness injects. It is empty in
	// production.
	Source source.Options
	// Service holds the faults that a test harness injects into the rollouts of services. It is empty in production.
	Service service.Options
	// Receivers replaces the HTTP transport for notifications in tests.
	Receivers http.RoundTripper
	// Actors sets the restart budget, the backoff and AllowCrash. The daemon fills in its dependencies.
	Actors actors.Config
	// Polling makes the daemon poll PostgreSQL for changes made by other daemons, instead of using LISTEN. Virtual-time
	// tests need this, because a goroutine blocked on a LISTEN connection keeps the virtual clock from advancing.
	Polling bool
}

// Disk wraps Raft's access to its disk, so that a test harness can make writes slow, fail or hang. A nil field has no
// effect.
type Disk struct {
	Log       func(raftnode.Log) raftnode.Log
	Stable    func(raftnode.Stable) raftnode.Stable // stores the term and the vote
	Snapshots func(raftnode.Snapshots) raftnode.Snapshots
	Probe     func() error // replaces the write that measures the disk's latency
}

// Start says how a new daemon becomes a cluster member: by creating a cluster or by joining one.
type Start struct {
	Bootstrap bool             // create a new cluster
	Token     membership.Token // if not empty, join an existing cluster with this token
}

// close closes the sockets and listeners. It ignores those that a part of the daemon has already closed.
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
