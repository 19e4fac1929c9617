// This file runs the helper that records or replays the journal of volumes, with the same privileges as restic.

package machine

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/confine"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
)

// Journal implements workspace.Machine.
func (m *Machine) Journal(
	ctx context.Context, f folder.Folder, image *process.Image, job journal.Job, in io.Reader, out io.Writer,
) error {
	user, release, err := m.prepare(ctx, process.Command{Folder: f, Image: image})
	defer release()
	if err != nil {
		return err
	}
	var argv []string
	if a := (resticAccess{Folder: f, Image: image}); m.confines(a) {
		argv, err = confinedJournal(a, job, user)
	} else {
		argv, err = m.plainHelper(a, job.Args())
	}
	if err != nil {
		return err
	}
	if job.Replay == nil { // A recorder lasts, so it must prevent neither a change of the user nor an upgrade.
		release()
		ctx, leave := m.running.enterYielding(ctx)
		defer leave()
		return m.runHelper(ctx, f, argv, in, out)
	}
	_, leave := m.running.enter("")
	defer leave()
	if err := m.runHelper(ctx, f, argv, in, out); err != nil {
		return err
	}
	return errors.Join(m.adoptRestored(job.Root, user, image != nil), staging.SyncFileSystem(job.Root))
}

func confinedJournal(a resticAccess, job journal.Job, user account) ([]string, error) {
	spec := confine.Spec{Program: confine.OwnBinary, Hostname: "journal", Scratch: a.Folder.Restic("root")}
	spec.Users, spec.Groups = resticIDs(user, a.Image != nil)
	err := os.MkdirAll(spec.Scratch, 0o700)
	if job.Replay != nil {
		spec.Mounts, job.Root = []confine.Mount{{Source: job.Root, Target: insideTarget, Writable: true}}, insideTarget
	} else {
		for _, path := range job.Paths {
			spec.Mounts = append(spec.Mounts, confine.Mount{Source: filepath.Join(job.Root, path), Target: "/" + path})
		}
		// The folder of the copies comes and goes, so the helper gets the one above it.
		above := filepath.Dir(job.Copies)
		err = errors.Join(err, os.MkdirAll(above, 0o755), os.Chmod(above, 0o755))
		spec.Mounts = append(spec.Mounts, confine.Mount{Source: above, Target: insideCopies})
		job.Root, job.Copies = "/", filepath.Join(insideCopies, filepath.Base(job.Copies))
	}
	spec.Args = job.Args()
	return spec.Command(), err
}
