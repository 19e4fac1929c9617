// Package fleetbackup writes and reads the snapshots from which `forgeyard fleet restore` brings a whole fleet back.
//
// Each hour, and soon after a change, one daemon dumps PostgreSQL, exports Raft's state, and lets restic copy both with
// the artifact store. A snapshot has the host name "fleet" and these files, which are a stored format:
//
//	state/manifest.json  the digests of the other files in state, and what a restore checks
//	state/database.dump  pg_dump's custom format
//	state/raft.snapshot  as from `cluster snapshot export`
//	state/folder.age     the operator's folder, under the key of the recovery file
//	state/secret.keys    the daemon's keys of stored secrets
//	state/forgeyard      the daemon's binary
//	store/               the artifact store, if it is a directory
//
// A lease in PostgreSQL excludes other backups, and the deletions of garbage collection. An exclusive scope of Raft
// would
// stay with a daemon that has died until a person removed that daemon, and the fleet would take no backup meanwhile.
//
// If the fleet's database shares Patroni with those of the applications, the repository also gets that server's log.
package fleetbackup

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	interval      = time.Hour
	retryInterval = 10 * time.Minute
	changeRetry   = time.Minute // replaces retryInterval after the backup of a change
	timeLimit     = 12 * time.Hour
	pollInterval  = 10 * time.Second
	leaseTime     = 30 * time.Second
	// handicap is an extra delay for a daemon whose backup attempt would probably fail. It gives another daemon the chance to take the backup first.
	handicap = 2 * pollInterval
)

var errLeaseLost = errors.New("the backup's lease in PostgreSQL could not be renewed")

// Config holds the module's dependencies other than module.Host.
type Config struct {
	Owner     config.DSN         // the setting postgres.owner
	Keys      []config.SecretRef // the setting secrets.keys
	StoreDir  string             // "" unless the artifact store is a directory
	Build     string
	Installed bool // Installed is set for a fleet from forgeyard init. Only such fleets are advised to set up a backup.
	// Export returns Raft's state. It is nil in standalone mode.
	Export func(context.Context) (model.SnapshotExport, error)
}

// service takes the fleet's backups on one daemon.
type service struct {
	host   module.Host
	cfg    Config
	table  table
	vault  *vault.Vault
	wake   chan struct{}
	restic restic.Program
	tools  toolFinder

	wakeLog   *loop.Wake
	replaying chan struct{} // has an element during a replay

	changes pendingChanges // Only the backup loop accesses it.

	last   atomic.Pointer[time.Time] // last caches the time of the newest snapshot.
	binary fileInfo                  // binary describes the copy of the Forgeyard binary in the work folder. Only the backup loop accesses it.
}

// Parts is what the rest of a daemon needs of the fleet's backup.
type Parts struct {
	// LastBackup returns the time of the newest backup, or the zero time, without blocking.
	LastBackup func() time.Time
	// Log replays the log of the fleet's Patroni. Loops receive it, and belong to the DeploymentCoordinator.
	Log   pglog.Shared
	Loops []actors.Loop
}

// Module creates the daemon module for fleet backups.
func Module(host module.Host, cfg Config) (m module.Module, parts Parts) {
	s := &service{
		host: host, cfg: cfg, table: table{host.Store}, vault: &vault.Vault{Store: host.Store, Refs: cfg.Keys},
		wake: make(chan struct{}, 1), wakeLog: loop.NewWake(), replaying: make(chan struct{}, 1),
	}
	s.last.Store(new(time.Time))
	m = module.Module{Name: "fleet-backup", Routes: s.routes()}
	parts = Parts{LastBackup: func() time.Time { return *s.last.Load() }, Log: watchedLog{s}}
	if cfg.Export != nil {
		m.Findings, m.Services = s.findings, []actors.Service{{Name: "fleet-backup", Run: s.loop}}
		parts.Loops = []actors.Loop{s.logLoop()}
	}
	return m, parts
}

func (s *service) loop(ctx context.Context) error {
	if leave, err := s.enterReplay(ctx); err == nil { // A daemon that was killed has left its files.
		leave()
	}
	for {
		view := s.host.Coordination.View()
		if writable, _ := s.host.Store.Writable(); writable && !view.Stale(s.host.Now()) {
			actors.Report(ctx, s.backUpIfDue(ctx, len(view.Members) > 1, (*attempt).run))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		case <-time.After(pollInterval):
		}
	}
}

func (s *service) wakeUp() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// read returns the backup's database row, or the zero row if no backup is set up. It also caches the time of the newest snapshot.
func (s *service) read(ctx context.Context) (row, error) {
	r, err := s.table.read(ctx)
	if err == nil {
		s.last.Store(new(r.Results.lastTime()))
	}
	return r, err
}

// claimIfDue takes the lease if the schedule, a request or a change calls for a backup. Otherwise it returns the zero
// row. The backup will contain the returned edition.
func (s *service) claimIfDue(ctx context.Context, hasPeers bool) (_ row, edition string, _ error) {
	r, err := s.read(ctx)
	if err != nil || r.Repository == "" || r.Moved {
		return row{}, "", err
	}
	if edition, err = s.table.edition(ctx); err != nil {
		return row{}, "", err
	}
	now := s.host.Now()
	if changed := s.changes.observe(r, edition, now, 0); !changed && !r.due() {
		return row{}, "", nil
	}
	var delay time.Duration
	retriesOwnFailure := r.Node == s.host.Self.Name && r.Results.Problem != "" && r.Requested == r.Served
	if hasPeers && (retriesOwnFailure || s.unable(r) != "") {
		delay = handicap
	}
	r, err = s.table.claim(ctx, s.host.Self.Name, delay, s.changes.observe(r, edition, now, delay), r.Attempt)
	return r, edition, err
}

// backUpIfDue takes a backup if one is due. A failed backup is recorded in the database for doctor to
// report. Only errors that cannot be recorded are returned.
func (s *service) backUpIfDue(ctx context.Context, hasPeers bool, run func(*attempt, context.Context) error) error {
	r, edition, err := s.claimIfDue(ctx, hasPeers)
	if err != nil || r.Repository == "" {
		return err
	}
	a := attempt{service: s, row: r, results: r.Results.before(r.Options)}
	failure := s.underLease(ctx, r.Attempt, func(ctx context.Context) error { return run(&a, ctx) })

	storing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	if ctx.Err() != nil { // the daemon is stopping, so the backup stays due
		return s.table.extend(storing, r.Attempt, 0)
	}
	next := interval
	if failure != nil {
		r.Results.Origin = a.results.Origin
		// The backup failed, so keep the previous results. That includes any warning of data loss, even if the operator asked to accept the loss.
		a.results = r.Results
		a.results.Problem, next = fmt.Sprintf("%s: %v", s.host.Self.Name, failure), retryInterval
	}
	a.results.Edition = edition // After a failure too, because the schedule repeats the attempt.
	if failure != nil && r.isExtra() {
		next = changeRetry
	}
	if a.results.Problem != "" {
		s.host.Logger.Warn("the fleet's backup has failed", "error", a.results.Problem)
	}
	defer s.wakeLog.Notify()
	defer s.wakeUp() // Check again afterwards, because another daemon may have received a request for a backup meanwhile.
	return s.table.finish(storing, r, a.results, next)
}

// underLease runs the function work, and cancels it before the backup lease can expire.
func (s *service) underLease(ctx context.Context, attempt int64, work func(context.Context) error) error {
	var renewing tasks.Children
	defer renewing.Wait()
	ctx, stop := context.WithTimeoutCause(ctx, timeLimit, fmt.Errorf("the backup did not finish within %s", timeLimit))
	defer stop()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	const renewal, trusted = leaseTime / 10, leaseTime * 2 / 3
	renewing.Go(func() {
		expiry := time.AfterFunc(trusted, func() { cancel(errLeaseLost) })
		defer expiry.Stop()
		for backoff.Sleep(ctx, renewal) == nil {
			sent := time.Now()
			if err := s.table.extend(ctx, attempt, leaseTime); err == nil {
				expiry.Reset(trusted - time.Since(sent))
			} else if errors.Is(err, errLeaseLost) {
				cancel(err)
			}
		}
	})
	return work(ctx)
}

// unable says why this daemon cannot take a backup, or returns "".
func (s *service) unable(r row) string {
	if s.cfg.Owner.IsZero() {
		return "this daemon lacks the setting postgres.owner, which pg_dump needs"
	}
	_, _, err := s.restic.Find()
	if err == nil {
		_, err = s.tools.find(r.Server, r.Server)
	}
	if err != nil {
		return err.Error()
	}
	return ""
}
