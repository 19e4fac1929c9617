// Outputs of an attempt: packed and stored after the last step and before the completion.

package agent

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// errNoOutput: a declared output is missing or cannot be kept, so the job failed.
type errNoOutput struct{ reason string }

func (e *errNoOutput) Error() string { return e.reason }

// storeAll stores the outputs in order and returns the first error; errNoOutput is the job's fault.
// Once the attempt has failed, only the outputs named in j.Always are stored.
func (a *Agent) storeAll(ctx context.Context, at *attempt, j job, w workspace, failed bool, log io.Writer) (first error) {
	for _, out := range at.offer.Outputs {
		if (failed || first != nil) && !slices.Contains(j.Always, out.Name) {
			continue
		}
		if err := a.storeOne(ctx, at, j, w, out, log); err != nil {
			_, _ = fmt.Fprintf(log, "== %s\n", err)
			first = cmp.Or(first, err)
		}
	}
	return first
}

func (a *Agent) storeOne(ctx context.Context, at *attempt, j job, w workspace, out model.Output, log io.Writer) (err error) {
	file := filepath.Join(w.path(stagePart), "output")
	var p packed
	if out.Image {
		p, err = packImage(ctx, j, at.offer, out, file)
	} else {
		p, err = packOutput(ctx, w.path(jobPart), out, file, log)
	}
	if err != nil {
		return err
	}
	what := fmt.Sprintf("storing the output %s", out.Name)
	stored := wire.Store{Lease: at.offer.Lease, Name: out.Name, Path: out.Path, Size: p.size, Digest: p.digest.String()}
	if len(p.blobs) > 0 {
		stored.Blobs = &p.blobs
	}
	err = a.retry(ctx, at, what, func() error { return a.upload(ctx, wire.Transfer{Store: &stored}, stored, file) })
	if err != nil {
		return fmt.Errorf("the output %s cannot be stored: %w", out.Name, err)
	}
	// Keep the file: the next output overwrites it, and a slow removal must not delay the completion.
	return nil
}

// packed is an archive, or the index of an image, in a file.
type packed struct {
	size   int64
	digest artifact.Digest
	blobs  []string // of an image
}

func packOutput(ctx context.Context, dir string, out model.Output, file string, log io.Writer) (p packed, err error) {
	paths, err := locate(ctx, dir, out)
	if err != nil {
		return p, err
	}
	f, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return p, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	hash := sha256.New()
	count := &counter{w: io.MultiWriter(f, hash)}
	tree, err := artifact.PackTree(ctx, dir, artifact.PackOptions{Paths: paths, Modes: true, Git: true}, count)
	if err != nil {
		if ctx.Err() != nil {
			return p, context.Cause(ctx)
		}
		return p, &errNoOutput{fmt.Sprintf("the output %s cannot be packed: %v", out.Name, err)}
	}
	if len(paths) == 1 && slices.Contains(tree.Skipped, paths[0]) {
		return p, &errNoOutput{
			fmt.Sprintf("the output %s cannot be kept: %q is a special file, "+
				"or a link that is absolute or leaves the working directory; copy the files there instead", out.Name, paths[0]),
		}
	}
	tell(log, out, "leaves out special files, and links that are absolute or leave the working directory", tree.Skipped)
	tell(log, out, "has links whose targets are not part of it", tree.Dangling)
	return packed{size: count.n, digest: artifact.Digest(hash.Sum(nil))}, nil
}

// tell writes a warning about some paths of an output to the job's log.
func tell(log io.Writer, out model.Output, what string, paths []string) {
	const shown = 20
	if len(paths) > 0 {
		_, _ = fmt.Fprintf(log, "== warning: the output %s %s (%d): %q\n", out.Name, what, len(paths), paths[:min(len(paths), shown)])
	}
}

// locate returns the paths that an output names: its path if that exists, or else the matches of it as a pattern.
func locate(ctx context.Context, dir string, out model.Output) ([]string, error) {
	root, err := os.OpenRoot(dir) // follows no link out of the working directory
	if err != nil {
		return nil, &errNoOutput{fmt.Sprintf("the working directory is gone: %v", err)}
	}
	defer root.Close()
	name := filepath.Clean(out.Path)
	_, err = root.Lstat(name)
	if err == nil {
		return []string{name}, nil
	}
	var found []string
	if errors.Is(err, fs.ErrNotExist) {
		found, err = matches(ctx, dir, name)
	}
	switch {
	case err != nil:
		return nil, &errNoOutput{fmt.Sprintf("the declared output %s cannot be kept: %v", out.Name, err)}
	case len(found) == 0:
		return nil, &errNoOutput{fmt.Sprintf("the declared output %s is missing: nothing is at %q", out.Name, out.Path)}
	}
	return found, nil
}

// maxMatches is the most entries that an archive can have.
const maxMatches = 100_000

// matches lists what a pattern matches below dir. It walks itself because doublestar.Glob goes through
// io/fs, which refuses names that are not UTF-8.
func matches(ctx context.Context, dir, pattern string) (found []string, err error) {
	base, _ := doublestar.SplitPattern(pattern)
	err = filepath.WalkDir(filepath.Join(dir, base), func(full string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err = cmp.Or(err, ctx.Err()); err != nil || full == dir {
			return err
		}
		name := strings.TrimPrefix(full, dir+"/")
		matched := doublestar.MatchUnvalidated(pattern, name)
		if matched {
			if found = append(found, name); len(found) > maxMatches {
				return fmt.Errorf("%q matches more than %d entries", pattern, maxMatches)
			}
		}
		deepest := !strings.Contains(pattern, "**") && strings.Count(name, "/") >= strings.Count(pattern, "/")
		if d.IsDir() && (matched || deepest) {
			return fs.SkipDir
		}
		return nil
	})
	return found, err
}

type counter struct {
	w io.Writer
	n int64
}

func (c *counter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

// upload sends a file, which what describes, in a transfer that open begins.
func (a *Agent) upload(ctx context.Context, open wire.Transfer, what wire.Store, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return &finalError{err}
	}
	defer f.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, _, err := a.openTransfer(ctx, open)
	if err != nil {
		return err
	}
	defer stream.done()
	idle := time.AfterFunc(idleTimeout, func() { cancel(errors.New("the daemon takes nothing")) })
	defer idle.Stop()
	sent, err := stream.SendAll(ctx, &progressReader{r: f, tick: func() { idle.Reset(idleTimeout) }})
	if err == nil {
		err = stream.Send(ctx, wire.Frame{End: &wire.End{Size: what.Size, Digest: what.Digest}})
	}
	idle.Reset(idleTimeout + access.StoreTime(sent))
	// Read even after a failed write: a daemon that refuses mid-transfer sends its reason before it
	// closes.
	answer, heard := stream.Receive(ctx)
	switch refused := (*wire.Refused)(nil); {
	case errors.As(heard, &refused):
		return heard
	case err != nil:
		return err
	case heard != nil:
		return heard
	case answer.Done == nil:
		return errors.New("the daemon does not say that it is stored")
	}
	return nil
}
