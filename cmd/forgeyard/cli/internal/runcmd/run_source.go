// This file packs a directory reproducibly as a run's source, and uploads it to any daemon.

package runcmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/sourcefilter"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
)

// uploadSource packs a directory, stores it, and returns its digest.
func (a *app) uploadSource(ctx context.Context, c *client.Client, flags runFlags) (digest string, err error) {
	dir := flags.source
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return "", shell.Usagef("give a directory", "--source %s: it is not a readable directory", dir)
	}
	filter, err := sourcefilter.New(ctx, dir, flags.exclude, flags.gitignore)
	if err != nil {
		return "", shell.Usagef("--exclude takes patterns like '*.log' or build/; without git, add --gitignore=false",
			"%s", err.Error())
	}
	options := artifact.PackOptions{Modes: true, Times: true, Exclude: func(name string, isDir bool) (bool, error) {
		return filter.Excludes(ctx, name, isDir)
	}}
	f, err := os.CreateTemp("", "forgeyard-source-*.tar.zst")
	if err != nil {
		return "", fmt.Errorf("pack the source: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
	hash := sha256.New()
	packed, err := shell.UntilInterrupted(ctx, func() (artifact.Packed, error) { // Pack in an interruptible way, because reading the directory may hang.
		return artifact.PackTree(ctx, dir, options, io.MultiWriter(&SourceLimit{Left: runner.MaxSource}, f, hash))
	})
	if err != nil {
		return "", err
	}
	size, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return "", fmt.Errorf("pack the source: %w", err)
	}
	a.Note("source %s: %d %s, %s, %s packed", dir, packed.Entries, shell.Entries(packed.Entries), shell.BytesText(packed.Bytes), shell.BytesText(size))
	a.NoteNames("left out: %s", packed.Skipped)
	a.NoteNames("left out what git ignores: %s; --gitignore=false uploads it", filter.LeftOut)
	a.NoteNames("warning: the targets of these links are left out: %s", packed.Dangling)
	a.NoteNames("warning: --exclude matches nothing: %s", filter.Unused)
	a.NoteNames("warning: uploading what git ignores: %s", filter.Uploaded)
	sum := model.Digest(hash.Sum(nil))
	doc, err := c.UploadSource(ctx, sum, io.NewSectionReader(f, 0, size))
	if err != nil {
		return "", err
	}
	if want := sum.String(); doc.Digest != want {
		return "", artifact.ErrMismatch.Because("the daemon stored the source archive with the digest %s, not the expected %s", shell.Clean(doc.Digest), want)
	}
	return doc.Digest, nil
}

// SourceLimit is a writer that fails as soon as the source archive is too large to upload, which stops the packing.
type SourceLimit struct{ Left int64 }

func (l *SourceLimit) Write(p []byte) (int, error) {
	if l.Left -= int64(len(p)); l.Left < 0 {
		return 0, artifact.ErrTooLarge.Because(
			"the source is larger than %s when packed; leave files out with --exclude",
			shell.BytesText(runner.MaxSource))
	}
	return len(p), nil
}
