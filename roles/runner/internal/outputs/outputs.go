// Package outputs finds and packs the files that a job has declared as an output.
package outputs

import (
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

	"github.com/bmatcuk/doublestar/v4"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// JobError says that a declared output is missing or cannot be kept, which is the job's fault.
type JobError struct{ Reason string }

func (e *JobError) Error() string { return e.Reason }

// Pack writes one of a job's outputs to "file" as an archive, and returns the archive's metadata for
// the upload. dir is the job's working directory. Warnings are written to log.
func Pack(ctx context.Context, dir string, out model.Output, file string, log io.Writer) (p wire.Store, err error) {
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
	// Hashing and writing take about as long as compressing, so they run concurrently with it.
	packed, packer := io.Pipe()
	var size int64
	written := tasks.Async(func() (err error) {
		defer func() { packed.CloseWithError(err) }()
		size, err = io.CopyBuffer(io.MultiWriter(f, hash), packed, make([]byte, wire.MaxData))
		return err
	})
	tree, err := artifact.PackTree(ctx, dir, artifact.PackOptions{Paths: paths, Modes: true, Git: true}, packer)
	packer.CloseWithError(err)
	if writeErr := <-written; err == nil {
		err = writeErr
	}
	if err != nil {
		if ctx.Err() != nil {
			return p, context.Cause(ctx)
		}
		return p, &JobError{fmt.Sprintf("the output %s cannot be packed: %v", out.Name, err)}
	}
	if len(paths) == 1 && slices.Contains(tree.Skipped, paths[0]) {
		return p, &JobError{
			fmt.Sprintf("the output %s cannot be kept: %q is a special file, "+
				"or a link that is absolute or leaves the working directory; copy the files there instead", out.Name, paths[0]),
		}
	}
	warn(log, out, "leaves out special files, and links that are absolute or leave the working directory", tree.Skipped)
	warn(log, out, "has links whose targets are not part of it", tree.Dangling)
	return wire.Store{Name: out.Name, Path: out.Path, Size: size, Digest: artifactmodel.Digest(hash.Sum(nil)).String()}, nil
}

// warn writes a warning about some paths of an output to the job's log.
func warn(log io.Writer, out model.Output, what string, paths []string) {
	const shown = 20
	if len(paths) > 0 {
		_, _ = fmt.Fprintf(log, "== warning: the output %s %s (%d): %q\n", out.Name, what, len(paths), paths[:min(len(paths), shown)])
	}
}

// locate returns the files of an output. If the output's path exists, locate returns just that path. Otherwise it treats the path as a glob pattern.
func locate(ctx context.Context, dir string, out model.Output) ([]string, error) {
	root, err := os.OpenRoot(dir) // Use os.Root, which follows no symlink out of the working directory.
	if err != nil {
		return nil, &JobError{fmt.Sprintf("the working directory is gone: %v", err)}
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
		return nil, &JobError{fmt.Sprintf("the declared output %s cannot be kept: %v", out.Name, err)}
	case len(found) == 0:
		return nil, &JobError{fmt.Sprintf("the declared output %s is missing: nothing is at %q", out.Name, out.Path)}
	}
	return found, nil
}

// maxMatches is the maximum number of paths that an output's pattern may match. An archive cannot hold more entries.
const maxMatches = 100_000

// matches returns the paths below dir that match a pattern. It does its own directory walk, because
// doublestar.Glob uses io/fs, which rejects names that are not UTF-8.
func matches(ctx context.Context, dir, pattern string) (found []string, err error) {
	base, _ := doublestar.SplitPattern(pattern)
	err = filepath.WalkDir(filepath.Join(dir, base), func(full string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if full == dir {
			return nil
		}
		name := strings.TrimPrefix(full, dir+"/")
		matched := doublestar.MatchUnvalidated(pattern, name)
		if matched {
			found = append(found, name)
			if len(found) > maxMatches {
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
