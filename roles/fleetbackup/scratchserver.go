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

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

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

func (s *scratchServer) variables() map[string]string {
	variables := map[string]string{"TMPDIR": s.dir}
	if s.programs != "" {
		variables["PATH"] = s.programs + string(os.PathListSeparator) + os.Getenv("PATH")
	}
	return variables
}

// run runs a program, whose error includes the end of what it has said.
func (s *scratchServer) run(cmd *exec.Cmd, env map[string]string) error {
	said := tail.New(1000)
	cmd.Dir, cmd.Stderr = s.dir, said
	variables := s.variables()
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

// replay replays a plan, calls use, and stops the server.
func (s *scratchServer) replay(
	ctx context.Context, plan pglog.Plan, scratch pglog.Scratch, use func(context.Context, pglog.Scratch) error,
) error {
	socket, err := os.MkdirTemp("", "forgeyard-replay-") // The path of a socket must be short.
	if err != nil {
		return err
	}
	defer os.RemoveAll(socket)
	scratch.Dir = filepath.Join(s.dir, "work")
	if err := os.Mkdir(scratch.Dir, 0o700); err != nil {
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
	replayer := pglog.Replayer{
		History: s.facts.History, Directory: s.data(), Socket: socket, Server: pglog.Server{Config: c, Shared: true},
		Run: s.serve,
	}
	return plan.Replay(ctx, replayer, func(ctx context.Context, replay pglog.Replay) error {
		scratch.Replay = replay
		return use(ctx, scratch)
	})
}

// serve implements pglog.Replayer.Run.
func (s *scratchServer) serve(ctx context.Context, argv []string, input io.Reader, output, errs io.Writer) error {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = s.dir, input, output, errs, notAsRoot()
	if err := runProgram(cmd, s.variables()); ctx.Err() == nil {
		return err
	}
	return nil
}
