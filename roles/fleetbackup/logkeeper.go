// This file stores the log of the fleet's Patroni beside the fleet's backup. It is a loop of the DeploymentCoordinator.
//
// The fence guards only the state in PostgreSQL. A former owner may go on storing pieces, which harms nothing: their
// names say what they contain, and the slot never passes what the bucket has.

package fleetbackup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// logEvery is how often the state is stored. A server without a log is looked at every logOffEvery.
	logEvery, logOffEvery = 5 * time.Second, 30 * time.Second
	// logKeyName is the stored secret, in credentialsScope, that has the key of the present history.
	logKeyName = "log-key"
)

// logKeeper is one owner's part in the log. Only its loop calls it.
type logKeeper struct {
	*service
	state  logState
	loaded bool
	// suspicions is logRow.Suspicions as it was last read.
	suspicions int

	shipper *pglog.Shipper // nil unless it runs
	cancel  context.CancelFunc
	ships   context.Context
	base    chan []restorepoint.Period // gets what can be restored from the job that runs, or is nil
	jobs    tasks.Children
}

func (s *service) logLoop() actors.Loop {
	const name = "fleet-log"
	return actors.Loop{Name: name, Run: func(ctx context.Context, g cluster.RoleGuard) error {
		ctx, abort := context.WithCancel(ctx)
		defer abort()
		k := &logKeeper{service: s}
		k.jobs.Abort = func(error) { abort() }
		defer k.stop()
		return loop.Config{
			Name: name, Wake: s.wakeLog, Retry: time.Second, Writable: s.host.Store.Writable, Logger: s.host.Logger,
			Step: func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
				next, err := k.step(ctx, g)
				return next, loop.Tolerated(err) // No failure of the backup may move the role.
			},
		}.Run(ctx, g)
	}}
}

func (k *logKeeper) step(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	found, err := k.table.readLog(ctx)
	if err != nil {
		return logEvery, err
	}
	if !k.loaded {
		k.state, k.loaded = found.proved(), true
	}
	k.suspicions = found.Suspicions
	if !found.isShared() {
		return logOffEvery, k.switchOff(ctx, g, found, "the fleet's database is no longer in Patroni")
	}
	if !slices.Contains(k.state.Systems, found.System) {
		k.state.Systems = append(k.state.Systems, found.System)
	}
	backup, err := k.table.read(ctx)
	if err != nil {
		return logEvery, err
	}
	if obstacle := k.obstacle(backup); obstacle != "" {
		err := k.switchOff(ctx, g, found, obstacle)
		if server, unusable := k.server(); unusable == nil && !backup.Moved {
			_ = server.Release(ctx) // Without the right to do so, Patroni bounds the slot.
		}
		return logEvery, err
	}
	if err := k.keep(ctx, g, backup); err != nil {
		k.state.Current, k.state.Problem = false, err.Error()
	}
	if k.state.Current {
		k.state.BehindSince = time.Time{}
	} else if k.state.BehindSince.IsZero() {
		k.state.BehindSince = found.Now.UTC()
	}
	k.state.SeenAt = found.Now.UTC()
	return logEvery, k.save(ctx, g)
}

// obstacle says why the log is not to be stored, or returns "". Each has a finding of its own, or is the user's choice.
func (k *logKeeper) obstacle(backup row) string {
	switch {
	case backup.Repository == "":
		return "it belongs to the fleet's backup; set that up: " + setUpCommand
	case !strings.HasPrefix(backup.Repository, "s3:"):
		return "the fleet's backup needs a repository whose address begins with s3:"
	case backup.Moved:
		return "the fleet's backups are paused"
	case backup.Results.Origin.Generation != uint64(k.host.Coordination.View().Generation):
		return "it begins with the fleet's next backup"
	}
	return ""
}

func (k *logKeeper) switchOff(ctx context.Context, g cluster.RoleGuard, found logRow, why string) error {
	k.stop()
	k.state.endHistory()
	k.state.Problem, k.state.BehindSince, k.state.BaseProblem = why, time.Time{}, ""
	if len(k.state.Systems) == 0 || found.State.Problem == why && slices.Equal(found.State.Systems, k.state.Systems) {
		return nil
	}
	return k.save(ctx, g)
}

func (k *logKeeper) save(ctx context.Context, g cluster.RoleGuard) error {
	const saveSQL = `INSERT INTO forge.fleet_log (state) VALUES ($1) ON CONFLICT (singleton) DO UPDATE SET state = $1`
	s := k.state
	s.History.Key = ""
	s.Problem, s.BaseProblem = store.Text(s.Problem, maxProblem), store.Text(s.BaseProblem, maxProblem)
	s.SlotProblem = store.Text(s.SlotProblem, maxProblem)
	return k.host.Store.Fenced(ctx, g, func(b *pgx.Batch) { b.Queue(saveSQL, s) })
}

// keep makes a shipper run on a history that has a base, and brings the state up to date.
func (k *logKeeper) keep(ctx context.Context, g cluster.RoleGuard, backup row) error {
	if k.state.Repository != backup.Repository {
		k.state.Spans, k.state.SafeUntil = nil, time.Time{}
	}
	if k.state.Repository != backup.Repository || k.state.Generation != backup.Results.Origin.Generation {
		k.stop()
		k.state.endHistory()
		k.state.Repository, k.state.Generation = backup.Repository, backup.Results.Origin.Generation
	}
	if k.shipper == nil {
		if err := k.start(ctx, g); err != nil {
			return err
		}
	}
	select {
	case spans := <-k.base:
		k.base = nil
		if spans != nil {
			k.state.Spans = spans[max(0, len(spans)-maxSpans):]
		}
	default:
	}
	progress := k.shipper.Progress()
	isDue, retryAt := k.shipper.IsBaseDue(pglog.BaseEvery)
	isBehind := progress.History != "" && !progress.Current && !progress.HasGap // A base is useless without a stream.
	switch {
	case k.base != nil:
	case isDue && !isBehind && !time.Now().Before(retryAt):
		k.launch(k.takeBase, backup)
	case k.suspicions != k.state.Surveyed:
		k.state.Surveyed = k.suspicions
		k.launch(k.survey, backup)
	}
	k.state.note(k.shipper.State(), progress)
	return nil
}

// launch runs a base backup or a survey beside the loop.
func (k *logKeeper) launch(job func(context.Context, *pglog.Shipper, row) []restorepoint.Period, backup row) {
	done, shipper, ctx := make(chan []restorepoint.Period, 1), k.shipper, k.ships
	k.base = done
	k.jobs.Go(func() {
		defer k.wakeLog.Notify()
		done <- job(ctx, shipper, backup)
	})
}

// server returns the primary, as the owner of the fleet's database reaches it.
func (s *service) server() (pglog.Server, error) {
	if s.cfg.Owner.IsZero() {
		return pglog.Server{}, fmt.Errorf("%s lacks the setting postgres.owner", s.host.Self.Name)
	}
	dsn, err := s.cfg.Owner.Read()
	if err != nil {
		return pglog.Server{}, err
	}
	config, err := pgx.ParseConfig(dsn)
	return pglog.Server{Config: config, Shared: true}, err
}

// start runs a shipper on the present history. Without its key, the next base begins another.
func (k *logKeeper) start(ctx context.Context, g cluster.RoleGuard) error {
	server, err := k.server()
	if err != nil {
		return err
	}
	keys, err := k.vault.Newest(ctx, credentialsScope, []string{logKeyName})
	if err != nil {
		return err
	}
	ctx, k.cancel = context.WithCancel(ctx)
	k.ships, k.shipper = ctx, &pglog.Shipper{
		Open: k.openLog, Changed: k.wakeLog.Notify, Abort: k.jobs.Abort, Logger: k.host.Logger,
		Save: func(s pglog.State) error { return k.saveKey(ctx, g, s) },
	}
	stored := k.state.State
	if stored.History.Key = keys[logKeyName]; stored.History.Key != "" {
		k.shipper.Resume(stored)
	}
	k.shipper.Serve(&pglog.Source{Server: server})
	return nil
}

// saveKey stores the key of a history that has just begun, and forgets the history of the former key. The loop stores
// the rest of the state.
func (s *service) saveKey(ctx context.Context, g cluster.RoleGuard, state pglog.State) error {
	if isNew := state.History.ID != "" && state.Base.End == 0; !isNew {
		return nil
	}
	values := map[string]string{logKeyName: state.History.Key}
	key, err := s.vault.Prepare(ctx, credentialsScope, values, s.host.Self.Name)
	if err != nil {
		return err
	}
	return s.host.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.fleet_log SET state = state - 'history' - 'base'`)
		key.Queue(b)
	})
}

// stop ends the shipper and its base, and waits for both.
func (k *logKeeper) stop() {
	shipper := k.shipper
	k.shipper, k.base = nil, nil
	if shipper != nil {
		defer shipper.Close()
		k.cancel()
		k.jobs.Wait()
	}
}

// openLog returns the bucket of the log, with the newest credentials.
func (s *service) openLog(ctx context.Context) (pglog.Store, error) {
	repo, err := s.storedRepository(ctx)
	if err != nil {
		return nil, err
	}
	return pglog.OpenBucket(repo.Address, restic.Variables(repo.Secrets), snapshotHost)
}
