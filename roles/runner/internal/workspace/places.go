// This file chooses the path of an attempt's directories. The path is short, and jobs with the same caches get the same path.
//
// The path of a Unix socket has at most 107 bytes, and tests create sockets below TMPDIR. Compilers and package managers put absolute
// paths into their caches, so a cache is warm only at the same path. The directories themselves are always new.

package workspace

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
)

const (
	workDir    = "work" // has one directory for each attempt that runs
	nameLength = 6      // the length of a directory name that is derived from a lease ID
	maxTemp    = 48     // the maximum length of TMPDIR in bytes; a longer path is replaced by a symlink in linkDir
	linkDir    = "/tmp"
)

// places hands out paths below the agent's work directory.
type places struct {
	dir        string
	linkPrefix string // the prefix of this agent's links in linkDir

	mu    sync.Mutex
	taken map[string]bool
}

func newPlaces(agentDir string) *places {
	return &places{dir: filepath.Join(agentDir, workDir), linkPrefix: linkDir + "/fy-" + shortHash(agentDir) + "-", taken: map[string]bool{}}
}

func (p *places) runtimeDirs() layers.RuntimeDirs { return layers.RuntimeDirs(p.linkPrefix + "run-") }

func shortHash(text string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(text)))[:nameLength]
}

// take reserves a workspace path for an attempt. "family" is an optional key that identifies the caches
// that the attempt uses. Attempts with the same key get the same path, unless they run concurrently.
func (p *places) take(lease, family string) *Workspace {
	name := lease[max(0, len(lease)-nameLength):] // Use the end of the ID, because it begins with a timestamp.
	if family != "" {
		name = shortHash(family)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	w := &Workspace{lease: lease, family: family, Root: filepath.Join(p.dir, name)}
	for p.taken[w.Root] {
		w.Slot++
		w.Root = filepath.Join(p.dir, fmt.Sprintf("%s-%d", name, w.Slot))
	}
	p.taken[w.Root] = true
	w.Temp = w.Root + "/" + temp
	return w
}

// link creates a symlink to the workspace, named after the lease, so that killOrphans can find it. If
// shortTemp is true and TMPDIR is too long, link also shortens TMPDIR with a second symlink.
func (p *places) link(w *Workspace, shortTemp bool) error {
	if byLease := filepath.Join(p.dir, w.lease); byLease != w.Root {
		if err := os.Symlink(filepath.Base(w.Root), byLease); err != nil {
			return err
		}
		w.links = append(w.links, byLease)
	}
	if shortTemp && len(w.Temp) > maxTemp {
		// Shorten the path of TMPDIR through a symlink. Link to its parent, so that TMPDIR itself remains a
		// real directory. If that fails, keep the long path.
		if short := p.linkPrefix + rand.Text()[:8]; os.Symlink(w.Root, short) == nil {
			w.links, w.Temp = append(w.links, short), short+"/"+temp
		}
	}
	return nil
}

// release removes a workspace's symlinks and frees its path. A path whose files could not be removed is never reused.
func (p *places) release(w *Workspace, cleared bool) {
	for _, link := range w.links {
		_ = os.Remove(link) // If this fails, the agent removes the symlink after its next restart.
	}
	if cleared {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.taken, w.Root)
	}
}

// removeLinks removes the workspace symlinks that the agent's previous process left in linkDir.
func (p *places) removeLinks() {
	links, _ := filepath.Glob(p.linkPrefix + "*") // The error is ignored, because Glob fails only for a malformed pattern.
	for _, link := range links {
		if target, err := os.Readlink(link); err == nil && strings.HasPrefix(target, p.dir+"/") {
			_ = os.Remove(link) // The removal fails harmlessly if the symlink belongs to another user.
		}
	}
}
