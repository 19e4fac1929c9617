// This file finds and runs a pg_dump and a pg_restore that fit the server's version.

package fleetbackup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// clientTools is a folder with pg_dump and pg_restore.
type clientTools struct {
	dir   string
	major int
}

// toolFinder remembers the version of the pg_dump on the PATH. It is safe for concurrent use.
type toolFinder struct {
	mu    sync.Mutex
	file  fs.FileInfo
	major int
}

var firstNumber = regexp.MustCompile(`\d+`)

func majorIn(text string) int {
	major, _ := strconv.Atoi(firstNumber.FindString(text)) // an unparsable version becomes 0, which fits no server
	return major
}

// find returns a suitable pg_dump and pg_restore.
func (f *toolFinder) find(least, server int) (clientTools, error) {
	return chooseTools(f.installed(), least, server)
}

// installed looks on the PATH, and in the folders of Debian's and Red Hat's packages.
func (f *toolFinder) installed() []clientTools {
	installed := f.onPath()
	for _, pattern := range []string{"/usr/lib/postgresql/*/bin/pg_dump", "/usr/pgsql-*/bin/pg_dump"} {
		paths, _ := filepath.Glob(pattern) // Glob cannot fail, because the pattern is well-formed.
		for _, path := range paths {
			installed = append(installed, clientTools{filepath.Dir(path), majorIn(path)})
		}
	}
	return installed
}

// chooseTools picks the installed pg_dump and pg_restore whose major version is closest to the
// server's, because newer tools write statements that the server may not support.
func chooseTools(installed []clientTools, least, server int) (clientTools, error) {
	usable := slices.DeleteFunc(slices.Clone(installed), func(t clientTools) bool { return t.major < least })
	if len(usable) > 0 {
		distance := func(t clientTools) int { return max(t.major-server, server-t.major) }
		return slices.MinFunc(usable, func(a, b clientTools) int { return distance(a) - distance(b) }), nil
	}
	have := "no pg_dump and pg_restore"
	if len(installed) > 0 {
		have = fmt.Sprint("pg_dump and pg_restore ", installed[0].major)
	}
	return clientTools{}, fmt.Errorf("this machine has %s; install version %d or later, such as Debian's package postgresql-client-%[2]d", have, least)
}

func (f *toolFinder) onPath() []clientTools {
	path, missing := exec.LookPath("pg_dump")
	target, _ := filepath.EvalSymlinks(path) // The error is ignored here, because Stat reports it.
	file, err := os.Stat(target)
	if missing != nil || err != nil || file.Name() == "pg_wrapper" { // Skip Debian's pg_wrapper, because it chooses a version depending on its arguments.
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !os.SameFile(file, f.file) || !file.ModTime().Equal(f.file.ModTime()) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		answer, err := exec.CommandContext(ctx, path, "--version").Output()
		if err != nil {
			return nil
		}
		f.file, f.major = file, majorIn(string(answer))
	}
	return []clientTools{{filepath.Dir(path), f.major}}
}

// libpqVariables translates a connection string into libpq's environment variables. Passing the string as an
// argument would expose its password in the process list, and libpq would reject the options that only pgx knows.
// The string is empty for a program that only reads a dump.
func libpqVariables(dsn string) (map[string]string, error) {
	if dsn == "" {
		return nil, nil
	}
	given, err := pgurl.Parse(dsn)
	if err != nil {
		return nil, err
	}
	env, err := given.Variables()
	if err != nil {
		return nil, err
	}
	// The driver adds its defaults, and the files of passwords and services.
	cfg, err := pgconn.ParseConfig(given.URL())
	if err != nil {
		return nil, err
	}
	hosts, ports := []string{cfg.Host}, []string{fmt.Sprint(cfg.Port)}
	for _, other := range cfg.Fallbacks {
		if port := fmt.Sprint(other.Port); other.Host != hosts[len(hosts)-1] || port != ports[len(ports)-1] {
			hosts, ports = append(hosts, other.Host), append(ports, port)
		}
	}
	maps.Copy(env, map[string]string{
		"PGHOST": strings.Join(hosts, ","), "PGPORT": strings.Join(ports, ","), "PGUSER": cfg.User, "PGPASSWORD": cfg.Password, "PGDATABASE": cfg.Database,
		"PGTARGETSESSIONATTRS": "read-write", "PGCONNECT_TIMEOUT": "15",
	})
	if root := cmp.Or(given["sslrootcert"], os.Getenv("PGSSLROOTCERT")); root != "" {
		given["sslrootcert"] = root
	}
	if given.TrustsSystem() {
		env["PGSSLMODE"] = given.Mode()
		env["PGSSLROOTCERT"], err = pgurl.SystemAuthorities()
	}
	return env, err
}

// run runs a PostgreSQL client program, such as pg_restore. The returned error includes the program's standard error.
func (t clientTools) run(ctx context.Context, dsn string, in io.Reader, out io.Writer, name string, args ...string) error {
	env, err := libpqVariables(dsn)
	if err != nil {
		return err
	}
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, filepath.Join(t.dir, name), args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, &said
	if err := runProgram(cmd, env); err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return fmt.Errorf("%s has failed (%w): %.1000s", name, err, strings.Join(strings.Fields(said.String()), " "))
	}
	return nil
}

// dump writes a database dump to w. It is uncompressed, so that restic stores only what has changed. A copy is piped through pg_restore, whose output
// must contain the token that this backup attempt stored in the database. That proves that the dump is complete, new, and from the right database.
func (t clientTools) dump(ctx context.Context, dsn, token string, exclusions []string, w io.Writer) error {
	copied, copying := io.Pipe()
	script := &finder{want: []byte(token)}
	read := tasks.Async(func() error {
		defer copied.Close()
		err := t.run(ctx, dsn, copied, script, "pg_restore", "--file=-")
		_, _ = io.Copy(io.Discard, copied) // drain the output, or pg_dump would block on the pipe
		return err
	})
	args := append([]string{"--format=custom", "--compress=0", "--no-password", "--lock-wait-timeout=5min"}, exclusions...)
	err := t.run(ctx, dsn, nil, io.MultiWriter(w, copying), "pg_dump", args...)
	_ = copying.Close() // Closing this pipe never fails.
	switch unreadable := <-read; {
	case err != nil:
		return err
	case unreadable != nil:
		return fmt.Errorf("pg_dump has succeeded, but its dump cannot be read: %w", unreadable)
	case !script.found:
		return errors.New("pg_dump has succeeded, but its dump lacks the fleet's newest rows; does postgres.owner name the right database?")
	}
	return nil
}

// finder is a writer that records whether a byte sequence occurs in its input, even across writes.
type finder struct {
	want, window []byte
	found        bool
}

func (f *finder) Write(p []byte) (int, error) {
	if !f.found {
		overlap := f.window[max(0, len(f.window)-len(f.want)):]
		f.window = append(append(f.window[:0], overlap...), p...)
		f.found = bytes.Contains(f.window, f.want)
	}
	return len(p), nil
}
