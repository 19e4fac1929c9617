// This file configures the forges of a fleet's daemons.

package fleet

import (
	"context"
	"fmt"
	"os"
	"slices"
)

// GitDir returns the folder of the forge "local", which stores each repository as NAME.git. It returns "" unless Options.Git is set.
func (f *Fleet) GitDir() string {
	if !f.opts.Git {
		return ""
	}
	return f.path("git")
}

// forges returns the entries of the daemon setting source.forges. The local Git forge gets a short
// polling interval, which is cheap because polling a folder does not run git.
func (f *Fleet) forges() []string {
	if !f.opts.Git {
		return f.opts.Forges
	}
	return append(slices.Clone(f.opts.Forges), fmt.Sprintf(`Git(name: "local", url: %q, poll: "200ms")`, f.GitDir()))
}

func (f *Fleet) makeGitDir(context.Context) error {
	if !f.opts.Git {
		return nil
	}
	return os.MkdirAll(f.GitDir(), 0o700)
}
