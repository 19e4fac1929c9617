// This file gives a host the dump of one database from the log of the fleet's Patroni.
//
// The host names the database. It gets it only if that had the id of the environment whose backups the host may read.

package gateway

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// replayPulse is how often a host hears that its replay goes on.
const replayPulse = 5 * time.Second

// runsTaskSQL selects the environment whose backups the host $1 reads in the task $3 of the environment $2.
const runsTaskSQL = `
SELECT coalesce(r.restore->>'of', c.environment) FROM forge.commands c
  LEFT JOIN forge.rollouts r ON (r.environment, r.id) = (c.environment, $4) AND r.restore ? 'external'
 WHERE (c.host, c.environment, c.task) = ($1, $2, $3) AND c.finished_at IS NULL AND ($4 = '' OR r.finished_at IS NULL)`

// sourceOf returns the environment whose data a host restores, drills, or runs a command on.
func (g *Gateway) sourceOf(ctx context.Context, host, environment string, ask wire.Replay) (string, error) {
	task, rollout := model.BackupDrillTask, ask.Rollout
	if ask.Visit != nil {
		task, rollout = "", ""
	} else if rollout != "" {
		if restore, err := g.assignedRestore(ctx, host, environment, rollout); !errors.Is(err, errNotAssigned) {
			return restore.Of, err
		}
		task = model.RestoreTask
	}
	var sources []string
	err := g.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Column(b, &sources, runsTaskSQL, host, store.Text(environment, 256), task, store.Text(rollout, 64))
	})
	if err != nil {
		return "", err
	}
	if len(sources) == 0 {
		return "", errNotAssigned
	}
	return sources[0], nil
}

// frames is a host's stream as bytes.
type frames struct {
	ctx    context.Context
	to     *transport.Stream
	unread []byte
}

func (f *frames) Read(p []byte) (n int, err error) {
	if len(f.unread) == 0 {
		f.unread, err = f.to.ReadFrame(f.ctx)
	}
	n = copy(p, f.unread)
	f.unread = f.unread[n:]
	return n, err
}

func (f *frames) Write(p []byte) (int, error) {
	for chunk := range slices.Chunk(p, chunkSize) {
		ctx, cancel := context.WithTimeout(f.ctx, 6*frameTimeout)
		err := f.to.WriteFrame(ctx, chunk)
		if cancel(); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// replay answers one request.
type replay struct {
	*Gateway
	wire.Replay
	owner dumps.Owner
	out   io.ReadWriter
	ended <-chan struct{} // closed once the host has gone
	// lines takes the progress until endProgress has been called. Only then may anything else write to out.
	lines       chan wire.ReplayLine
	endProgress func()
}

func (g *Gateway) serveReplay(
	ctx context.Context, host string, f wire.Fetch, ask wire.Replay, s *transport.Stream,
) error {
	source, err := g.sourceOf(ctx, host, f.Environment, ask)
	if err != nil {
		refusal := wire.FetchAnswer{Error: err.Error(), Retry: !errors.Is(err, errNotAssigned)}
		return errors.Join(write(ctx, s, refusal), err)
	}
	if err := write(ctx, s, wire.FetchAnswer{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := replay{Gateway: g, Replay: ask, out: &frames{ctx: ctx, to: s}, lines: make(chan wire.ReplayLine, 16)}
	r.ended = ctx.Done()
	r.owner = dumps.Owner{Environment: source, Fleet: g.View().ClusterID.String()}
	var progress tasks.Children
	telling, stop := context.WithCancel(ctx)
	r.endProgress = func() { stop(); progress.Wait() }
	progress.Go(func() {
		if r.tellProgress(telling) != nil { // The host has gone.
			cancel()
		}
	})
	err = r.run(ctx)
	r.endProgress()
	if err == nil || errors.As(err, new(cutOff)) {
		return err
	}
	return errors.Join(err, json.NewEncoder(r.out).Encode(wire.ReplayLine{Note: err.Error(), Failure: failureOf(err)}))
}

// cutOff is an error after which the answer cannot go on.
type cutOff struct{ error }

func failureOf(err error) wire.ReplayFailure {
	switch {
	case errors.Is(err, pglog.ErrNotLogged):
		return wire.NotLogged
	case errors.Is(err, pglog.ErrNoDatabase), errors.Is(err, pglog.ErrDamaged):
		return wire.Unreachable
	case errors.As(err, new(restorepoint.Unreachable)), errors.As(err, new(restorepoint.Ambiguous)):
		return wire.Unreachable
	}
	return wire.Unfinished
}

func (r replay) tellProgress(ctx context.Context) error {
	for {
		var line wire.ReplayLine
		select {
		case line = <-r.lines:
		case <-time.After(replayPulse):
		case <-ctx.Done():
			if len(r.lines) == 0 {
				return nil
			}
			continue
		}
		if err := json.NewEncoder(r.out).Encode(line); err != nil {
			return err
		}
	}
}

func (r replay) note(text string) {
	select {
	case r.lines <- wire.ReplayLine{Note: text}:
	default:
	}
}

func (r replay) run(ctx context.Context) error {
	if r.Visit != nil && r.FleetLog != nil {
		return r.visit(ctx)
	}
	origin, ok := dumps.ParseOrigin(r.Database)
	if !ok || r.FleetLog == nil {
		return pglog.ErrNotLogged
	}
	state, err := r.FleetLog.State(ctx)
	if err != nil {
		return err
	}
	if !slices.Contains(state.Systems, origin.System) {
		return pglog.ErrNotLogged
	}
	if r.Rollout == "" {
		if r.Time, err = r.present(ctx, state); err != nil {
			return err
		}
	}
	return r.sendDump(ctx, origin.Name)
}

func (r replay) sendDump(ctx context.Context, name string) error {
	request := pglog.Request{Time: r.Time, Recovers: r.Recovers, Undated: r.Undated, Note: r.note}
	return r.FleetLog.Replay(ctx, request, func(ctx context.Context, s pglog.Scratch) error {
		last, err := r.dump(ctx, s, name)
		if err != nil {
			return err
		}
		r.endProgress()
		if err := errors.Join(json.NewEncoder(r.out).Encode(last), sendFolder(r.out, s.Dir)); err != nil {
			return cutOff{err}
		}
		return nil
	})
}

// present returns the moment that a drill must reach. It waits a little for a log that has just begun.
func (r replay) present(ctx context.Context, state pglog.SharedState) (now time.Time, err error) {
	for tries := 0; !state.Current && tries < 6 && backoff.Sleep(ctx, replayPulse) == nil; tries++ {
		if state, err = r.FleetLog.State(ctx); err != nil {
			return now, err
		}
	}
	if !state.HasBase { // That has an alarm of its own if it lasts.
		r.note("the WAL was not replayed: " + state.Problem)
		return now, pglog.ErrNotLogged
	}
	return now, r.Store.QueryRow(ctx, "SELECT clock_timestamp()").Scan(&now)
}

// admitOwner lets the owner of the environment's database log into a scratch server, and returns it. The role of the
// URL may have had rights that the owner lacks; `grant` may add to those.
func (r replay) admitOwner(ctx context.Context, conn *pgx.Conn, name, grant string) (role string, err error) {
	err = conn.QueryRow(ctx, "SELECT pg_get_userbyid(datdba)::text"+dumps.OwnedSQL, name, r.owner.Mark()).Scan(&role)
	if errors.Is(err, pgx.ErrNoRows) {
		return "", fmt.Errorf("%w, or %s had not yet backed it up", pglog.ErrNoDatabase, r.owner.Environment)
	} else if err != nil {
		return "", err
	}
	const allowSQL = `ALTER ROLE %[1]s LOGIN INHERIT BYPASSRLS CONNECTION LIMIT -1; `
	_, err = conn.Exec(ctx, fmt.Sprintf(allowSQL+grant, pgx.Identifier{role}.Sanitize()))
	return role, err
}

// dump writes a database into the scratch folder as its owner, with the script of an ordinary backup.
func (r replay) dump(ctx context.Context, s pglog.Scratch, name string) (last wire.ReplayLine, err error) {
	conn, err := pgx.ConnectConfig(ctx, s.Config)
	if err != nil {
		return last, err
	}
	defer conn.Close(ctx)
	role, err := r.admitOwner(ctx, conn, name, "GRANT pg_read_all_data TO %[1]s")
	if err != nil {
		return last, err
	}
	login := url.Values{"host": {s.Config.Host}, "port": {fmt.Sprint(s.Config.Port)}, "user": {role}, "dbname": {name}}
	service := model.Service{Volumes: map[string]string{model.DumpsVolume: s.Dir}}
	db, err := dumps.Open(service, model.External{}, "postgres://?"+strings.ReplaceAll(login.Encode(), "+", "%20"))
	if err != nil {
		return last, err
	}
	r.note("dumping the database " + name)
	said, err := s.Run(ctx, db.Dump(), db.Env())
	if err != nil {
		return last, fmt.Errorf("the dump has failed: %w", err)
	}
	at := s.Time.UTC().Truncate(time.Microsecond)
	last.Snapshot = model.Snapshot{
		ID: model.Moment{Time: at}.ID(), Time: at, Dump: true, Bytes: sizeOf(s.Dir),
		DatabaseBytes: dumps.ReadSize(strings.Split(string(said), "\n")),
	}
	// The log has the fleet's own database too, so that says which migrations the data contained.
	batch := func(fill func(*pgx.Batch)) error {
		var b pgx.Batch
		fill(&b)
		return conn.SendBatch(ctx, &b).Close()
	}
	if last.Snapshot.Migrations, err = lineage.ReadMarks(batch, r.owner.Environment, time.Time{}); err != nil {
		r.Logger.Warn("cannot read which migrations a moment contains, so its time will decide that",
			"environment", r.owner.Environment, "err", err)
	}
	last.Warning, err = warningOf(ctx, s, name)
	return last, err
}

// warningOf names what a replayed database lacks, or returns "".
func warningOf(ctx context.Context, s pglog.Scratch, name string) (string, error) {
	warnings := s.Replay.Warnings(name)
	if s.Warning != "" {
		warnings = append(warnings, s.Warning)
	}
	tables, err := pglog.Server{Config: s.Config}.UnloggedIn(ctx, name)
	if len(tables) > 0 {
		warnings = append(warnings, "these unlogged tables are empty: "+strings.Join(tables, ", "))
	}
	return strings.Join(warnings, "; "), err
}

func sizeOf(dir string) (bytes int64) {
	entries, _ := os.ReadDir(dir) // Sending the files reports an error.
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// sendFolder writes the files of a dump, so that any user of a container can read them. gzip only adds its checksum.
func sendFolder(w io.Writer, dir string) error {
	buffered := bufio.NewWriterSize(w, chunkSize)
	checked, _ := gzip.NewWriterLevel(buffered, gzip.NoCompression) // The level is valid.
	archive, now := tar.NewWriter(checked), time.Now()
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		file, err := os.OpenInRoot(dir, name)
		if err != nil {
			return err
		}
		defer file.Close()
		info, err := file.Stat()
		if err == nil {
			err = archive.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: info.Size(), ModTime: now})
		}
		if err == nil {
			_, err = io.Copy(archive, file)
		}
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(archive.Close(), checked.Close(), buffered.Flush())
}
