// This file runs the PostgreSQL that replays the fleet's log. It listens only on a socket in a private folder.

package fleetbackup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// scratchSettings override those of the original. Without workers and standbys, the server reaches nothing outside.
var scratchSettings = []string{
	"listen_addresses=", "port=5432", "ssl=off", "external_pid_file=", "logging_collector=off",
	"log_destination=stderr", "max_worker_processes=0", "max_logical_replication_workers=0", "max_wal_senders=0",
	"synchronous_standby_names=", "autovacuum=off", "fsync=off", "default_transaction_read_only=off",
}

type scratchServer struct {
	dir      string
	facts    baseFacts
	programs string // the folder of postgres
}

func (s *scratchServer) data() string { return filepath.Join(s.dir, "data") }

func (s *scratchServer) findPrograms(tools *toolFinder) error {
	version, err := os.ReadFile(filepath.Join(s.data(), "PG_VERSION"))
	if err != nil {
		return err
	}
	major, installed := majorIn(string(version)), tools.installed()
	i := slices.IndexFunc(installed, func(t clientTools) bool {
		_, err := os.Stat(filepath.Join(t.dir, "postgres"))
		return err == nil && t.major == major
	})
	if i < 0 {
		return fmt.Errorf("a replay needs PostgreSQL %d's server, such as Debian's package postgresql-%[1]d", major)
	}
	s.programs = installed[i].dir
	return nil
}

// run runs a program, whose error includes the end of what it has said.
func (s *scratchServer) run(cmd *exec.Cmd, env map[string]string) error {
	said := tail.New(1000)
	cmd.Dir, cmd.Stderr = s.dir, said
	variables := map[string]string{"TMPDIR": s.dir}
	if s.programs != "" {
		variables["PATH"] = s.programs + string(os.PathListSeparator) + os.Getenv("PATH")
	}
	maps.Copy(variables, env)
	if err := runProgram(cmd, variables); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.Join(bytes.Fields(said.Bytes()), []byte(" ")))
	}
	return nil
}

// feed runs a command on what `write` writes.
func (s *scratchServer) feed(ctx context.Context, argv []string, write func(io.Writer) error) error {
	input, output := io.Pipe()
	ran := tasks.Async(func() error {
		cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
		cmd.Stdin = input
		err := s.run(cmd, nil)
		if err == nil { // tar need not read the padding at the end of an archive.
			_, _ = io.Copy(io.Discard, input)
		}
		return errors.Join(err, input.Close())
	})
	err := write(output)
	_ = output.Close() // Closing a pipe never fails.
	if failure := <-ran; failure != nil && (err == nil || errors.Is(err, io.ErrClosedPipe)) {
		return failure
	}
	return err
}

// whileServing starts the server, calls use once it has replayed the log, and stops it.
func (s *scratchServer) whileServing(
	ctx context.Context, scratch pglog.Scratch, use func(context.Context, pglog.Scratch) error,
) error {
	socket, err := os.MkdirTemp("", "forgeyard-replay-") // The path of a socket must be short.
	if err != nil {
		return err
	}
	defer os.RemoveAll(socket)
	rules := filepath.Join(s.dir, "pg_hba.conf")
	scratch.Dir = filepath.Join(s.dir, "work")
	err = errors.Join(os.WriteFile(rules, []byte("local all all trust\n"), 0o600), os.Mkdir(scratch.Dir, 0o700))
	if err != nil {
		return err
	}
	if scratch.Config, err = pgx.ParseConfig("sslmode=disable target_session_attrs=any"); err != nil {
		return err
	}
	c := scratch.Config
	c.Host, c.Port, c.User, c.Database, c.Fallbacks = socket, 5432, s.facts.Superuser, s.facts.Database, nil
	scratch.Run = func(ctx context.Context, argv []string, env map[string]string) ([]byte, error) {
		var output bytes.Buffer
		cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
		cmd.Stdout = &output
		err := s.run(cmd, env)
		return output.Bytes(), err
	}

	args := []string{"-D", s.data(), "-k", socket}
	files := []string{"data_directory=" + s.data(), "hba_file=" + rules, "ident_file=" + os.DevNull}
	for _, setting := range slices.Concat(scratchSettings, files) {
		args = append(args, "-c", setting)
	}
	var serving tasks.Children
	defer serving.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	serving.Go(func() {
		cmd := exec.CommandContext(ctx, filepath.Join(s.programs, "postgres"), args...)
		cmd.SysProcAttr = notAsRoot()
		stop(fmt.Errorf("the server that replays the log has ended: %w", s.run(cmd, nil)))
	})
	for !isReady(ctx, scratch.Config) {
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return context.Cause(ctx)
		}
	}
	if err = use(ctx, scratch); err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// isReady reports whether the replay has ended. The server takes no connection before that.
func isReady(ctx context.Context, config *pgx.ConnConfig) bool {
	conn, err := pgx.ConnectConfig(ctx, config)
	return err == nil && conn.Close(ctx) == nil
}
