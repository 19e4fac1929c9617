// Sources: a directory packed the same way each time, and uploaded to any daemon.

package cli

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/sourcefilter"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
)

// uploadSource packs a directory, stores it, and returns its digest.
func (a *app) uploadSource(ctx context.Context, c *client.Client, flags runFlags) (digest string, err error) {
	dir := flags.source
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return "", usagef("give a directory", "--source %s: it is no directory that can be read", dir)
	}
	filter, err := sourcefilter.New(ctx, dir, flags.exclude, flags.gitignore)
	if err != nil {
		return "", usagef("--exclude takes patterns such as '*.log' or build/, and --gitignore needs git", "%s", err.Error())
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
	packed, err := untilInterrupted(ctx, func() (artifact.Packed, error) { // the directory may hang
		return artifact.PackTree(ctx, dir, options, io.MultiWriter(&sourceLimit{left: runner.MaxSource}, f, hash))
	})
	if err != nil {
		return "", err
	}
	size, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return "", fmt.Errorf("pack the source: %w", err)
	}
	a.note("source %s: %d %s, %s, %s packed", dir, packed.Entries, entries(packed.Entries), bytesText(packed.Bytes), bytesText(size))
	a.noteNames("left out: %s", packed.Skipped)
	a.noteNames("warning: the targets of these links are left out: %s", packed.Dangling)
	a.noteNames("warning: --exclude matches nothing: %s", filter.Unused)
	a.noteNames("warning: uploading what git ignores: %s; --gitignore leaves it out", filter.Uploaded)
	sum := artifact.Digest(hash.Sum(nil))
	doc, err := c.UploadSource(ctx, sum, io.NewSectionReader(f, 0, size))
	if err != nil {
		return "", err
	}
	if want := sum.String(); doc.Digest != want {
		return "", artifact.ErrMismatch.Because("the daemon stored the source as %s, not as %s", clean(doc.Digest), want)
	}
	return doc.Digest, nil
}

// sourceLimit stops the packing as soon as the archive is too large to upload.
type sourceLimit struct{ left int64 }

func (l *sourceLimit) Write(p []byte) (int, error) {
	if l.left -= int64(len(p)); l.left < 0 {
		return 0, artifact.ErrTooLarge.Because("the source has more than %s packed; leave files out with --exclude or --gitignore", bytesText(runner.MaxSource))
	}
	return len(p), nil
}

// noteNames shows the first few names, if there are any. format has one %s for them.
func (a *app) noteNames(format string, names []string) {
	if n := len(names); n > 0 {
		a.note(format, strings.Join(names[:min(n, 5)], ", ")+more(n-5))
	}
}

func more(n int) string {
	if n <= 0 {
		return ""
	}
	return fmt.Sprintf(" and %d more", n)
}
