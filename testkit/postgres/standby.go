// This file creates and promotes standbys with PostgreSQL's own tools.

package postgres

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

// Replicable returns the PostgreSQL settings that a server needs in order to have standbys. Pass them in Options.Extra.
func Replicable() []string { return []string{"wal_level=replica", "max_wal_senders=4"} }

// Tool returns a command of the installed PostgreSQL, such as pg_dump, that connects to this server as its superuser.
func (s *Server) Tool(ctx context.Context, name string, args ...string) (*exec.Cmd, error) {
	bin, err := Find()
	if err != nil {
		return nil, err
	}
	program, err := filepath.EvalSymlinks(bin.Postgres) // Resolve the symlink, because the other tools may exist only in the real directory.
	if err != nil {
		return nil, err
	}
	args = append([]string{"-h", s.host, "-p", strconv.Itoa(s.port), "-U", Superuser}, args...)
	return exec.CommandContext(ctx, filepath.Join(filepath.Dir(program), name), args...), nil
}

// StartStandby copies this server with pg_basebackup and starts the copy as a streaming standby. Both need Replicable.
func (s *Server) StartStandby(ctx context.Context, o Options) (*Server, error) {
	cred, err := account()
	if err != nil {
		return nil, err
	}
	if err := own(o.Dir, cred); err != nil {
		return nil, err
	}
	backup, err := s.Tool(ctx, "pg_basebackup", "-D", filepath.Join(o.Dir, "data"), "--checkpoint=fast", "--no-sync", "--no-manifest", "--write-recovery-conf")
	if err != nil {
		return nil, err
	}
	backup.Dir, backup.SysProcAttr = "/", &syscall.SysProcAttr{Credential: cred}
	if out, err := backup.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("pg_basebackup: %w: %s", err, out)
	}
	return Start(ctx, o)
}

// Configure sets a setting with ALTER SYSTEM and reloads the server.
func (s *Server) Configure(ctx context.Context, name, value string) error {
	c, err := pgx.Connect(ctx, s.DSN(Superuser, "postgres"))
	if err != nil {
		return err
	}
	defer c.Close(context.WithoutCancel(ctx))
	if _, err = c.Exec(ctx, fmt.Sprintf("ALTER SYSTEM SET %s = $v$%s$v$", name, value)); err == nil {
		_, err = c.Exec(ctx, "SELECT pg_reload_conf()")
	}
	return err
}

// Await polls a query for one boolean in a database until it is true.
func (s *Server) Await(ctx context.Context, db, sql string, args ...any) error {
	c, err := pgx.Connect(ctx, s.DSN(Superuser, db))
	if err != nil {
		return err
	}
	defer c.Close(context.WithoutCancel(ctx))
	for {
		var ok bool
		if err := c.QueryRow(ctx, sql, args...).Scan(&ok); err != nil {
			return fmt.Errorf("wait for %s: %w", sql, err)
		} else if ok {
			return nil
		}
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// Promote makes a standby a primary and waits until it is one.
func (s *Server) Promote(ctx context.Context) error {
	return s.Await(ctx, "postgres", "SELECT pg_promote()")
}
