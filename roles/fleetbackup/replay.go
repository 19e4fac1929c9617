// This file chooses what a replay of the fleet's log needs, and lays it into a scratch folder.

package fleetbackup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// replaySpare is the disk space that a replay leaves to Patroni and to Raft.
	replaySpare = 1 << 30
	// watchSpaceEvery is how often a replay measures it.
	watchSpaceEvery = 200 * time.Millisecond
)

func (s *service) replayDir() string { return filepath.Join(s.workDir(), "replay") }

// enterReplay waits until no other replay runs on this daemon. The returned function deletes the scratch folder.
func (s *service) enterReplay(ctx context.Context) (leave func(), err error) {
	select {
	case s.replaying <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	return func() {
		if err := os.RemoveAll(s.replayDir()); err != nil {
			s.host.Logger.Warn("cannot delete the files of a replay", "error", err)
		}
		<-s.replaying
	}, nil
}

// replayer carries out one request.
type replayer struct {
	*service
	pglog.Request
	client restic.Client
	store  pglog.Store
	use    func(context.Context, pglog.Scratch) error
}

// Replay implements pglog.Shared.
func (s *service) Replay(
	ctx context.Context, request pglog.Request, use func(context.Context, pglog.Scratch) error,
) error {
	backup, err := s.table.read(ctx)
	if err != nil {
		return err
	}
	if !strings.HasPrefix(backup.Repository, "s3:") {
		return pglog.ErrNotLogged
	}
	leave, err := s.enterReplay(ctx)
	if err != nil {
		return err
	}
	defer leave()
	r := replayer{service: s, Request: request, use: use}
	repo, err := s.storedRepository(ctx)
	if err != nil {
		return err
	}
	if r.client, err = repo.client(&s.restic, s.replayDir()); err != nil {
		return err
	}
	if r.store, err = s.openLog(ctx); err != nil {
		return err
	}
	listing, err := r.client.List(ctx)
	if err != nil {
		return err
	}
	line := backup.Results.Origin.WithWholeAncestors()
	listing = restic.Listing{Bases: slices.DeleteFunc(listing.Bases, func(s restic.Snapshot) bool {
		return !line.Owns(s.Origin)
	})}
	if request.Recovers {
		return r.recover(ctx, listing.Bases)
	}
	moment := restorepoint.Moment{Time: request.Time, History: request.History, Position: uint64(request.Position)}
	if moment.History == "" {
		return r.restore(ctx, listing, line, restorepoint.At(request.Time))
	}
	return r.restore(ctx, listing, line, restorepoint.Named(moment.ID()))
}

// Stored implements pglog.Shared.
func (s *service) Stored(ctx context.Context) (pglog.Store, pglog.History, error) {
	found, err := s.table.readLog(ctx)
	history := found.State.History
	if err != nil {
		return nil, history, err
	}
	keys, err := s.vault.Newest(ctx, credentialsScope, []string{logKeyName})
	if history.Key = keys[logKeyName]; err != nil {
		return nil, history, err
	} else if history.ID == "" || history.Key == "" {
		return nil, history, pglog.ErrNotLogged
	}
	store, err := s.openLog(ctx)
	return store, history, err
}

// recover replays the end of the log of each earlier generation, from new to old, until one has the database.
func (r replayer) recover(ctx context.Context, bases []restic.Snapshot) error {
	present := uint64(r.host.Coordination.View().Generation)
	bases = slices.DeleteFunc(bases, func(s restic.Snapshot) bool { return s.Origin.Generation >= present })
	slices.SortFunc(bases, func(a, b restic.Snapshot) int { return b.Origin.Compare(a.Origin) })
	failure := pglog.ErrNotLogged
	for len(bases) > 0 {
		origin := bases[0].Origin
		n := slices.IndexFunc(bases, func(s restic.Snapshot) bool { return !s.Origin.SharesLineage(origin) })
		if n < 0 {
			n = len(bases)
		}
		listing := restic.Listing{Bases: bases[:n]}
		if !r.Time.IsZero() { // The host's dump is in another repository, so it only stands in the catalogue.
			dump := restic.Snapshot{ID: "dump", Origin: origin, Dump: true, Time: r.Time}
			if !r.Undated {
				dump.Began = r.Time
			}
			listing.Complete = []restic.Snapshot{dump}
		}
		if failure = r.restore(ctx, listing, origin, restorepoint.Newest()); !errors.Is(failure, pglog.ErrNoDatabase) {
			break
		}
		bases = bases[n:]
	}
	return failure
}

// restore replays a target, from an older base or up to an earlier moment if the log is damaged.
func (r replayer) restore(
	ctx context.Context, listing restic.Listing, own restorepoint.Origin, target restorepoint.Target,
) error {
	if len(listing.Bases) == 0 {
		return pglog.ErrNotLogged
	}
	catalogue, err := pglog.ReadCatalogue(ctx, listing, r.store, restorepoint.Expectation{Recorded: own}, target)
	if err != nil {
		return err
	}
	for {
		plan, err := catalogue.Choose(ctx, target)
		if errors.Is(err, restorepoint.ErrNoSnapshot) || err == nil && plan.Point.Kind != restorepoint.WAL {
			return errOlderThanDump(plan)
		}
		if err != nil {
			return err
		}
		err = r.replay(ctx, plan, listing.SnapshotOf(plan.Point), catalogue.Replay(plan.Source))
		if !errors.Is(err, pglog.ErrDamaged) {
			return err
		}
		catalogue.NoteFailure(plan.Source, err)
	}
}

func errOlderThanDump(plan restorepoint.Plan) error {
	if plan.Loss != nil {
		return restorepoint.Unreachable{Cause: plan.Loss.Error()}
	}
	return restorepoint.Unreachable{Cause: "the stored log ends before the dump"}
}

func (r replayer) replay(
	ctx context.Context, plan restorepoint.Plan, base restic.Snapshot, pieces pglog.Plan,
) (err error) {
	server := scratchServer{dir: filepath.Join(r.replayDir(), "server")}
	if err := errors.Join(os.RemoveAll(server.dir), os.MkdirAll(server.data(), 0o700)); err != nil {
		return err
	}
	if err := needSpace(server.dir, plan.Bytes()+replaySpare); err != nil {
		return err
	}
	var watching tasks.Children
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watching.Go(func() {
		for backoff.Sleep(ctx, watchSpaceEvery) == nil {
			if err := needSpace(server.dir, replaySpare); err != nil {
				cancel(err)
			}
		}
	})
	scratch := pglog.Scratch{Time: plan.Time(), Warning: plan.Warning()}
	if err = r.lay(ctx, &server, base); err == nil {
		r.Note("replaying the WAL on " + r.host.Self.Name)
		err = server.replay(ctx, pieces, scratch, r.use)
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// lay writes a base into the server's data directory.
func (r replayer) lay(ctx context.Context, server *scratchServer, base restic.Snapshot) error {
	r.Note(fmt.Sprintf("downloading the fleet's base backup %s", base.ShortID()))
	err := server.feed(ctx, []string{"tar", "-xof", "-", "-C", server.data()}, func(w io.Writer) error {
		return r.client.CopyFile(ctx, base.ID, baseFile, w)
	})
	if errors.Is(err, restic.ErrLostData) {
		return fmt.Errorf("%w: %w", pglog.ErrDamaged, err)
	}
	if err != nil {
		return err
	}
	text, err := os.ReadFile(filepath.Join(server.data(), factsFile))
	if err != nil || json.Unmarshal(text, &server.facts) != nil || !server.facts.IsValid() {
		return fmt.Errorf("%w: the base backup %s lacks its key", pglog.ErrDamaged, base.ShortID())
	}
	if err := server.findPrograms(&r.tools); err != nil {
		return fmt.Errorf("%s: %w", r.host.Self.Name, err)
	}
	return nil
}
