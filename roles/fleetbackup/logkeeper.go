// This file stores the log of the fleet's Patroni beside the fleet's backup. It is a loop of the DeploymentCoordinator.
//
// The fence guards only the state in PostgreSQL. A former owner may go on storing pieces, which harms nothing: their
// names say what they contain, and the slot never passes what the bucket has.

package fleetbackup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// logEvery is how often the state is stored. A server without a log is looked at every logOffEvery.
	logEvery, logOffEvery = 5 * time.Second, 30 * time.Second
	// baseRetry is the longest pause after a base that has failed.
	baseRetry = 5 * time.Minute
	// logKeyName is the stored secret, in credentialsScope, that has the key of the present history.
	logKeyName = "log-key"
)

// logKeeper is one owner's part in the log. Only its loop calls it.
type logKeeper struct {
	*service
	state  logState
	loaded bool

	receiver *pglog.Receiver // nil unless it runs
	cancel   context.CancelFunc
	receives context.Context
	ended    chan error
	base     chan takenBase // nil unless one is being taken
	jobs     tasks.Children

	baseFailures int
	baseRetryAt  time.Time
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
	return logEvery, k.save(ctx, g, k.state, func(*pgx.Batch) {})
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
	return k.save(ctx, g, k.state, func(*pgx.Batch) {})
}

func (k *logKeeper) save(ctx context.Context, g cluster.RoleGuard, s logState, with func(*pgx.Batch)) error {
	const saveSQL = `INSERT INTO forge.fleet_log (state) VALUES ($1) ON CONFLICT (singleton) DO UPDATE SET state = $1`
	s.History.Key = ""
	s.Problem, s.BaseProblem = store.Text(s.Problem, maxProblem), store.Text(s.BaseProblem, maxProblem)
	s.SlotProblem = store.Text(s.SlotProblem, maxProblem)
	return k.host.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(saveSQL, s)
		with(b)
	})
}

// keep makes a receiver run on a history that has a base, and brings the state up to date.
func (k *logKeeper) keep(ctx context.Context, g cluster.RoleGuard, backup row) error {
	if k.state.Repository != backup.Repository {
		k.state.Spans, k.state.SafeUntil = nil, time.Time{}
	}
	if k.state.Repository != backup.Repository || k.state.Generation != backup.Results.Origin.Generation {
		k.stop()
		k.state.endHistory()
		k.state.Repository, k.state.Generation = backup.Repository, backup.Results.Origin.Generation
	}
	select {
	case err := <-k.ended:
		k.host.Logger.Warn("a history of the fleet's log has ended", "history", k.state.History.ID, "why", err)
		k.stop()
		k.state.endHistory()
	case taken := <-k.base:
		k.conclude(taken)
	default:
	}
	if k.receiver == nil {
		if err := k.start(ctx, g); err != nil {
			return err
		}
	}
	status := k.receiver.Status()
	// A base waits for a stream, because it is useless without one.
	isDue := status.Current && k.state.Base.IsDue(status.Stored, pglog.BaseEvery)
	if isDue && k.base == nil && !time.Now().Before(k.baseRetryAt) {
		done, receiver, ctx := make(chan takenBase, 1), k.receiver, k.receives
		k.base = done
		k.jobs.Go(func() {
			defer k.wakeLog.Notify()
			done <- k.takeBase(ctx, receiver, backup)
		})
	}
	k.state.note(status)
	return nil
}

func (k *logKeeper) conclude(taken takenBase) {
	k.base = nil
	if taken.err != nil {
		k.state.BaseProblem = "the base has failed: " + taken.err.Error()
		k.baseRetryAt = time.Now().Add(backoff.Delay(k.baseFailures, logEvery, baseRetry))
		k.baseFailures++
		return
	}
	k.state.Base, k.state.Spans = taken.base, taken.spans[max(0, len(taken.spans)-maxSpans):]
	k.state.BaseProblem, k.baseFailures = "", 0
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

// start runs a receiver on the present history. Without one, or without its key, it begins another.
func (k *logKeeper) start(ctx context.Context, g cluster.RoleGuard) error {
	server, err := k.server()
	if err != nil {
		return err
	}
	keys, err := k.vault.Newest(ctx, credentialsScope, []string{logKeyName})
	if err != nil {
		return err
	}
	history := k.state.History
	if history.Key = keys[logKeyName]; history.Key == "" || !history.IsValid() {
		if history, err = k.begin(ctx, g, server); err != nil {
			return err
		}
	}
	receiver := &pglog.Receiver{Server: server, History: history, Open: k.openLog, Changed: k.wakeLog.Notify}
	receives, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	k.receiver, k.receives, k.cancel, k.ended = receiver, receives, cancel, ended
	k.jobs.Go(func() {
		if err := receiver.Run(receives); errors.Is(err, pglog.ErrBroken) {
			ended <- err
			k.wakeLog.Notify()
		}
	})
	return nil
}

func (k *logKeeper) begin(ctx context.Context, g cluster.RoleGuard, server pglog.Server) (pglog.History, error) {
	history, err := server.Begin(ctx)
	if err != nil {
		return history, err
	}
	key, err := k.vault.Prepare(ctx, credentialsScope, map[string]string{logKeyName: history.Key}, k.host.Self.Name)
	if err != nil {
		return history, err
	}
	next := k.state
	next.endHistory()
	next.History = history
	if err = k.save(ctx, g, next, key.Queue); err == nil {
		k.state = next
	}
	return history, err
}

// stop ends the receiver and its base, and waits for both.
func (k *logKeeper) stop() {
	if k.receiver != nil {
		k.cancel()
		k.jobs.Wait()
	}
	k.receiver, k.ended, k.base = nil, nil, nil
}

// openLog returns the bucket of the log, with the newest credentials.
func (s *service) openLog(ctx context.Context) (pglog.Store, error) {
	repo, err := s.storedRepository(ctx)
	if err != nil {
		return nil, err
	}
	return pglog.OpenBucket(repo.Address, repo.Secrets, snapshotHost)
}
