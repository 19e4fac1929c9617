// This file runs the helper that copies and checks SQLite databases, with the same privileges as restic.

package machine

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/confine"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
)

// These are the paths of sqlite3 and of the copies inside the helper's sandbox.
const insideSQLite, insideCopies = "/sqlite3", "/copies"

// SQLite implements workspace.Machine.
func (m *Machine) SQLite(
	ctx context.Context, f folder.Folder, image *process.Image, job sqlite.Job,
) (report sqlite.Report, err error) {
	_, leave := m.running.enter("")
	defer leave()
	user, release, err := m.prepare(ctx, process.Command{Folder: f, Image: image})
	defer release()
	if err != nil {
		return report, err
	}
	job.Program, _ = exec.LookPath("sqlite3") // The job reports a missing program for each database that it finds.
	var argv []string
	if a := (resticAccess{Folder: f, Image: image}); m.confines(a) {
		argv, err = confinedSQLite(a, job, user)
	} else {
		argv, err = m.plainHelper(a, job.Args())
	}
	answer := tail.New(64 << 20)
	if err == nil {
		err = m.runHelper(ctx, f, argv, bytes.NewReader(job.Input()), answer)
	}
	if err != nil {
		return report, err
	}
	return report, json.Unmarshal(answer.Bytes(), &report)
}

// runHelper runs a command line that starts Forgeyard's binary in a child mode.
func (m *Machine) runHelper(ctx context.Context, f folder.Folder, argv []string, in io.Reader, out io.Writer) error {
	complaint := tail.New(1000)
	c := process.Command{
		Argv: argv, Dir: string(f), Folder: f, Started: func() {}, Env: podmanVariables(),
		Attached: &process.Attachment{Input: in, Output: out, Errors: complaint},
	}
	if err := m.start(ctx, c, account{name: "forgeyard"}, nil); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(complaint.Bytes()))
	}
	return nil
}

func confinedSQLite(a resticAccess, job sqlite.Job, user account) ([]string, error) {
	spec := confine.Spec{Program: confine.OwnBinary, Hostname: "sqlite", Scratch: a.Folder.Restic("root")}
	spec.Users, spec.Groups = resticIDs(user, a.Image != nil)
	err := os.MkdirAll(spec.Scratch, 0o700)
	for _, path := range job.Folders() {
		source := filepath.Join(job.Root, path)
		spec.Mounts = append(spec.Mounts, confine.Mount{Source: source, Target: "/" + path, Writable: true})
	}
	if job.Program != "" {
		spec.Mounts = append(spec.Mounts, confine.Mount{Source: job.Program, Target: insideSQLite})
		job.Program = insideSQLite
	}
	if job.Copies != "" {
		spec.Mounts = append(spec.Mounts, confine.Mount{Source: job.Copies, Target: insideCopies, Writable: true})
		err = errors.Join(err, os.Chown(job.Copies, spec.Users[0].Outside, spec.Groups[0].Outside))
		job.Copies = insideCopies
	}
	job.Root = "/"
	spec.Args = job.Args()
	return spec.Command(), err
}

func (m *Machine) plainHelper(a resticAccess, args []string) ([]string, error) {
	prefix, self, err := m.unconfined(a)
	return slices.Concat(prefix, []string{self}, args), err
}
