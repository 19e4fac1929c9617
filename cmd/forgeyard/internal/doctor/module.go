// This file implements the daemon module of doctor.

package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/pointers"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Config holds the module's dependencies other than module.Host.
type Config struct {
	Identity      *pki.Identity // nil without a certificate
	AuthorityFile string
	SnapshotEvery uint64 // log entries between Raft snapshots; 0 in standalone mode
	Settings      Settings
	StoreURL      string
	Site          *storesite.Keeper
	Publishers    pointers.Publishers

	Running context.Context // Running is canceled when the daemon stops.
	Go      func(func())    // starts a goroutine that the daemon waits for at shutdown
}

// Parts holds the components that doctor needs, but that the daemon creates after its modules.
type Parts struct {
	Observer       *health.Observer
	Actors         *actors.System
	Unready        func(context.Context) []diagnosis.Unready // the readiness checks that fail
	Findings       []func(context.Context) []health.Finding  // Findings holds the modules' checks. Each returns by its deadline.
	ConfigWarnings []string
	LastBackup     func() time.Time // LastBackup returns the time of the fleet's last backup, as of the last call of Findings.
}

// Examiner implements Source for a running daemon.
type Examiner struct {
	// Services returns which hosts run which environments. It must be set before Bind.
	Services func(context.Context) (diagnosis.Placement, error)

	host    module.Host
	cfg     Config
	bound   atomic.Pointer[Parts]
	sources sources

	agents atomic.Pointer[transport.Endpoint] // the agents' endpoint, which is opened after this module is created

	ownDisk inspector[diagnosis.MachineFacts]
	store   inspector[storeFacts]
}

var errStarting = errors.New("this daemon has not received the cluster's committed state yet")

// Module returns the daemon module that provides doctor's routes and metrics. Call Bind on the returned Examiner before serving them.
func Module(host module.Host, cfg Config) (module.Module, *Examiner) {
	e := &Examiner{host: host, cfg: cfg}
	e.watchSymptoms()
	if host.Endpoint != nil {
		host.Endpoint.Handle(transport.FamilyControl, methodDescribe, func(ctx context.Context, _ transport.Peer, _ []byte) (any, error) {
			if !e.started() {
				return nil, errStarting
			}
			return json.Marshal(e.describe(ctx))
		})
		addresses := func(context.Context, transport.Peer, []byte) (any, error) { return ownAddresses(), nil }
		host.Endpoint.Handle(transport.FamilyControl, methodAddresses, addresses)
	}
	return module.Module{
		Name: "doctor", Routes: append(Routes(e), health.Routes(e)...), Collectors: []prometheus.Collector{e}, ServeAgents: e.agents.Store,
	}, e
}

// Bind supplies the remaining dependencies. Until it is called, the examiner rejects requests from other nodes.
func (e *Examiner) Bind(p Parts) { e.bound.Store(&p) }

func (e *Examiner) parts() *Parts { return e.bound.Load() }

func (e *Examiner) started() bool { return e.parts() != nil }
