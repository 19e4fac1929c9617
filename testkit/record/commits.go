// This file selects the commits whose chaos runs count towards the totals.

package record

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Commits lists the current Git repository's commits, from HEAD backwards. If the environment variable SinceEnv names a commit, the list ends
// with that commit. Commits returns nil outside a repository. It returns an error if git fails, for example because the variable names no commit.
func Commits(ctx context.Context) ([]string, error) {
	args := []string{"rev-list", "HEAD"}
	if since := os.Getenv(SinceEnv); since != "" {
		// --verify accepts only a single commit, whereas rev-list would also accept a range or an option.
		first, err := git(ctx, "rev-parse", "--verify", "--end-of-options", since+"^{commit}")
		if err != nil {
			return nil, fmt.Errorf("%s=%s: %w", SinceEnv, since, err)
		}
		if len(first) > 0 {
			args = append(args, "--not", first[0]+"^@") // Exclude the first commit's parents, if it has any.
		}
	}
	return git(ctx, args...)
}

// head returns the abbreviated ID of HEAD, or "" outside a repository.
func head(ctx context.Context) (string, error) {
	id, err := git(ctx, "rev-parse", "--verify", "HEAD")
	if err != nil || len(id) == 0 {
		return "", err
	}
	return id[0][:12], nil
}

// git runs a git command and returns its output split into words. It returns nil if the working directory is not in a repository.
func git(ctx context.Context, args ...string) ([]string, error) {
	inside, err := insideRepository()
	if err != nil || !inside {
		return nil, err
	}
	text, err := exec.CommandContext(ctx, "git", args...).Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(exit.Stderr))
		}
		return nil, fmt.Errorf("record: git %s: %w", args[0], err)
	}
	return strings.Fields(string(text)), nil
}

// insideRepository looks for the Git repository without asking git, which gives the same error for a missing repository and a broken one.
func insideRepository() (bool, error) {
	dir, err := os.Getwd()
	for ; err == nil; dir = filepath.Dir(dir) {
		if _, err = os.Lstat(filepath.Join(dir, ".git")); !errors.Is(err, os.ErrNotExist) {
			return err == nil, err
		}
		if err = nil; dir == filepath.Dir(dir) {
			return false, nil
		}
	}
	return false, err
}
