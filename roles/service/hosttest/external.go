// This file simulates the scripts that dump and restore a database elsewhere. Package dumps tests the real ones.
//
// The URL's parameter host names a folder that stands for the server. Each of its subfolders is a database, with a file
// for each row and the file .oid. The server cannot be reached while its folder has a file named down, and its
// disk is full while it has one named full. A database has its id in the file .id, and a session while it has .session.

package hosttest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	hostprocess "github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// loadSeconds is how long the load of a dump takes.
const loadSeconds = 10

var errInterrupted = hostprocess.ExitError{Code: dumps.ExitInterrupted}

// databaseScript is one run of a command of dumps.Database.
type databaseScript struct {
	hostprocess.Command
	off <-chan struct{}
}

// isDatabaseScript reports whether a command is one of dumps.Database.
func isDatabaseScript(c hostprocess.Command) bool { return c.Env["STEM"] != "" }

func (s databaseScript) run(ctx context.Context) error {
	if err := prepareVolumes(s.Command, nil); err != nil {
		return err
	}
	s.Started()
	if err := s.reachServer(ctx, 100*time.Millisecond); err != nil {
		return err
	}
	switch name, args := s.Argv[3], s.Argv[5:]; {
	case name == "identity":
		return s.identify(args[0])
	case name == "dump" && len(args) > 0:
		return s.dump(s.database(args[0]))
	case name == "dump":
		return s.dump(s.ours())
	case args[0] == "check" && args[1] == "true" && hasRows(s.ours()):
		return hostprocess.ExitError{Code: dumps.ExitSurvived}
	case args[0] == "check":
		return nil
	case args[0] == "rehearse":
		return s.answer("{}")
	case args[0] == "load":
		return s.load(ctx)
	case args[0] == "expire":
		return os.RemoveAll(s.database(args[4]))
	case args[0] == "switch":
		return s.rename(args[2], args[3], args[4])
	default:
		return errors.Join(s.dropSecond(), s.answer(oidOf(s.ours()) == args[3]))
	}
}

func (s databaseScript) database(name string) string { return filepath.Join(s.Env["PGHOST"], name) }
func (s databaseScript) ours() string                { return s.database(s.Env["PGDATABASE"]) }
func (s databaseScript) second(oid string) string    { return s.ours() + "_restoring_" + oid }
func (s databaseScript) rows() string                { return s.Folder.Volumes(model.DumpsVolume, "rows") }

func isFullServer(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "full"))
	return err == nil
}

func hasRows(database string) bool {
	rows, _ := filepath.Glob(filepath.Join(database, "[^.]*")) // The pattern is valid.
	return len(rows) > 0
}

func oidOf(database string) string {
	oid, _ := os.ReadFile(filepath.Join(database, ".oid")) // A missing database has none.
	return string(oid)
}

// reachServer waits, and then returns an error if the script has been ended or the server is down.
func (s databaseScript) reachServer(ctx context.Context, after time.Duration) error {
	select {
	case <-ctx.Done():
		return errKilled
	case <-s.off:
		return errKilled
	case <-time.After(after):
	}
	if _, err := os.Stat(s.database("down")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errInterrupted
}

func (s databaseScript) answer(values ...any) error {
	_, err := fmt.Fprintln(s.Attached.Output, values...)
	return err
}

func (s databaseScript) dump(database string) error {
	contents := s.Folder.Volumes(model.DumpsVolume, "contents")
	return errors.Join(
		os.RemoveAll(s.rows()), os.CopyFS(s.rows(), os.DirFS(database)),
		os.WriteFile(contents, []byte("rows"), 0o600), os.Chtimes(contents, time.Time{}, time.Now()),
	)
}

func (s databaseScript) dropSecond() (err error) {
	found, _ := filepath.Glob(s.second("*")) // The pattern is valid.
	for _, database := range found {
		err = errors.Join(err, os.RemoveAll(database))
	}
	return err
}

func (s databaseScript) load(ctx context.Context) error {
	oid := fmt.Sprint(2 + rand.Int32())
	err := errors.Join(
		s.dropSecond(), os.CopyFS(s.second(oid), os.DirFS(s.rows())),
		os.RemoveAll(filepath.Join(s.second(oid), ".session")),
		os.WriteFile(filepath.Join(s.second(oid), ".oid"), []byte(oid), 0o600),
	)
	for i := 0; i < loadSeconds && err == nil; i++ {
		err = s.reachServer(ctx, time.Second)
	}
	if err != nil {
		return err
	}
	return s.answer(oidOf(s.ours()), oid)
}

func (s databaseScript) rename(oldOID, newOID, aside string) error {
	switch present := oidOf(s.ours()); {
	case present == newOID:
		return s.answer(true)
	case present != oldOID || oidOf(s.second(newOID)) != newOID, s.isForeign():
		return errExit1
	}
	if err := s.stamp(s.second(newOID)); err != nil {
		return err
	}
	return errors.Join(os.Rename(s.ours(), s.database(aside)), os.Rename(s.second(newOID), s.ours()), s.answer(true))
}

func (s databaseScript) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.ours(), name)) // A missing file is empty.
	return string(text)
}

func (s databaseScript) isForeign() bool {
	id := s.read(".id")
	return id != "" && dumps.ParseID(id).Owner != dumps.ParseID(s.Env["IDENTITY"]).Owner
}

func (s databaseScript) stamp(database string) error {
	return os.WriteFile(filepath.Join(database, ".id"), []byte(s.Env["IDENTITY"]), 0o600)
}

// identify runs a function of the script about the database's identity. A link to a server's folder is its pooler.
func (s databaseScript) identify(function string) error {
	var server dumps.Instance
	if oid, err := strconv.ParseUint(oidOf(s.ours()), 10, 32); err == nil {
		server.OID = uint32(oid)
		server.Started, _ = filepath.EvalSymlinks(s.Env["PGHOST"]) // The folder exists.
	}
	encoder := json.NewEncoder(s.Attached.Output)
	switch {
	case function == "inspect":
		return encoder.Encode(dumps.Inspection{
			Server: server, ID: s.read(".id"), HasTables: hasRows(s.ours()), IsOwner: server.OID != 0,
		})
	case server.OID == 0:
		return errExit1
	case function == "probe":
		return encoder.Encode(dumps.Inspection{Server: server, ID: s.read(".id")})
	case function == "sessions":
		return s.answer(s.read(".session"))
	}
	return s.stamp(s.ours())
}
