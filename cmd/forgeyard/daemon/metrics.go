// What /metrics shows of coordination and of the job plane, and where it is counted.

package daemon

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/obs"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/roles/store"
)

// meters are counted where things pass; the rest is read at each scrape.
type meters struct {
	fences    *obs.Fences
	guards    *obs.Guards
	proposals *obs.Proposals
}

func newMeters(out Outside) meters {
	return meters{
		fences: obs.NewFences(obs.NoSpans, out.Logger), guards: obs.NewGuards(out.Tracer), proposals: obs.NewProposals(obs.NoSpans, out.Now),
	}
}

// fenced counts one fenced operation of the store.
func (f meters) fenced(ctx context.Context, op store.Operation) {
	traceFence(ctx, op)
	f.fences.Observe(ctx, obs.FencedOperation{
		Kind: string(op.Kind), Role: op.Role, Generation: op.Generation, Epoch: op.Epoch,
		Began: op.Began, Took: op.Took, Outcome: op.Outcome.String(), Err: op.Err,
	})
}

// collectors are all metrics but those of the process and of the API.
func (d *Daemon) collectors() []prometheus.Collector {
	all := []prometheus.Collector{
		d.meters.fences, d.meters.guards, d.meters.proposals,
		obs.NewRaft(d.engine, d.out.Now), obs.NewRoles(d.backend, func() []cluster.RoleStatus { return d.service.Status() }),
		obs.NewHealth(d.observer), obs.NewFindings(d.reconciler.Last), d.system.Collector(),
	}
	all = append(all, d.alertMetrics()...)
	all = append(all, fromModules(d, func(m Module) []prometheus.Collector { return m.Collectors })...)
	return all
}

// alertMetrics exist for the alert rules.
func (d *Daemon) alertMetrics() []prometheus.Collector {
	all := []prometheus.Collector{prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "forgeyard_pg_refused", Help: "1 while this daemon refuses a database that lacks acknowledged commits or is another system.",
	}, func() float64 {
		if d.store.Refusal() != nil {
			return 1
		}
		return 0
	})}
	if id := d.out.Identity; id != nil {
		all = append(all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "forgeyard_cert_expiry_timestamp_seconds", Help: "When this node's certificate expires, in Unix time.",
		}, func() float64 { return float64(id.Leaf().NotAfter.Unix()) }))
	}
	if raft, ok := d.engine.(*raftnode.Node); ok {
		all = append(all, prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "forgeyard_raft_snapshot_failures_total", Help: "Snapshots that this node could not write.",
		}, func() float64 { return float64(raft.SnapshotFailures()) }))
	}
	return all
}
