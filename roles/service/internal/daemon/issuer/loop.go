// This file implements the certificate loop, which starts a worker for each domain name that needs work.

package issuer

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// These are the intervals at which the loop polls without a wake-up.
const (
	poll     = time.Second
	idlePoll = 5 * time.Second // used while there are no domains
)

// Loop returns the loop for the DeploymentCoordinator's role.
func (i *Issuer) Loop() actors.Loop {
	config := loop.Config{Name: "certificates", Wake: i.wake, Rest: 20 * time.Millisecond, Retry: poll, Writable: i.Store.Writable, Logger: i.Logger}
	return loop.WithPool(config, func(pool *loop.Pool[string]) loop.Step {
		return func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) { return i.step(ctx, g, pool) }
	})
}

// step runs one iteration of the issuer's loop. It reads all domains, but loads an environment only if one of its domains may need a new certificate.
func (i *Issuer) step(ctx context.Context, g cluster.RoleGuard, pool *loop.Pool[string]) (time.Duration, error) {
	if i.Vault == nil {
		return idlePoll, nil
	}
	fenced := func(fill func(*pgx.Batch)) error { return i.Store.Fenced(ctx, g, fill) }
	var domains []record.Domain
	var environments int
	var now time.Time
	err := fenced(func(b *pgx.Batch) {
		query.PlanOnce(b)
		// Decoding errors are discarded here, because the rollout loop reads the same rows and reports such an error as a failure of the environment.
		record.QueueReadable(b, map[string]error{}, "a domain", &domains, record.DomainsSQL, "")
		b.Queue(`SELECT count(*), coordination.clock() FROM forge.environments WHERE NOT deleted`).
			QueryRow(func(row pgx.Row) error { return row.Scan(&environments, &now) })
	})
	if err != nil || len(domains) == 0 {
		return idlePoll, err
	}
	var due []string
	for _, d := range domains {
		if i.attemptOn(g, d, now).choose(true) != nil && !slices.Contains(due, d.Environment) {
			due = append(due, d.Environment)
		}
	}
	snapshots, err := record.ReadAtLeast(fenced, due, environments)
	if err != nil {
		return 0, err
	}
	for _, s := range snapshots {
		i.start(ctx, g, s, pool)
	}
	return poll, nil
}

// start begins the certificate work that is due for the environments in s.
func (i *Issuer) start(ctx context.Context, g cluster.RoleGuard, s record.Snapshot, pool *loop.Pool[string]) {
	busy := pool.Running()
	for _, e := range s.Sites() {
		if len(e.Domains) == 0 {
			continue
		}
		serving, behind := s.DomainHosts(e)
		for _, d := range e.Domains {
			a := i.attemptOn(g, d, s.Now)
			a.absent = s.AbsentHosts(e)
			// A first certificate waits until all hosts serve the domain, but a renewal does not. Otherwise one
			// stuck host would let the certificate expire on all of them.
			answered := len(serving) > 0 && (len(behind) == 0 || d.Certificate != nil)
			if a.work = a.choose(answered); a.work != nil && (busy < atOnce || pool.Busy(a.Name)) && pool.Start(ctx, a.Name, a.run) {
				busy++
			}
		}
	}
}
