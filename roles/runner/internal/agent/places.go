// Where an attempt's directories lie: at a short path, and for jobs with caches at a recurring one.
//
// The path of a Unix socket has at most 107 bytes, and tests create sockets below TMPDIR. Compilers and
// package managers put absolute paths into their caches, so a cache is warm only at the same path. The
// directories themselves are always new.

package agent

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
	nameLength = 6  // of a directory that is named after its lease
	maxTemp    = 48 // bytes of TMPDIR; a longer one is reached through a link in linkDir
	linkDir    = "/tmp"
)

// place is one attempt's path.
type place struct {
	lease string
	root  string
	slot  int      // among the attempts of one cache family that run at once
	temp  string   // TMPDIR
	links []string // to remove at the end

	runtimeDir string // XDG_RUNTIME_DIR, if the agent has made one
}

// places hands out paths below the agent's work directory.
type places struct {
	dir        string
	linkPrefix string // of this agent's links in linkDir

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

// take reserves a path. Attempts of one family get the same, unless they run at once; "" is no family.
func (p *places) take(lease, family string) *place {
	name := lease[max(0, len(lease)-nameLength):] // an id begins with its time
	if family != "" {
		name = shortHash(family)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	at := &place{lease: lease, root: filepath.Join(p.dir, name)}
	for p.taken[at.root] {
		at.slot++
		at.root = filepath.Join(p.dir, fmt.Sprintf("%s-%d", name, at.slot))
	}
	p.taken[at.root] = true
	at.temp = at.root + "/" + tempPart
	return at
}

// link names the lease in the work directory, where killOrphans looks for it, and shortens TMPDIR if asked to.
func (p *places) link(at *place, shortTemp bool) error {
	if byLease := filepath.Join(p.dir, at.lease); byLease != at.root {
		if err := os.Symlink(filepath.Base(at.root), byLease); err != nil {
			return fmt.Errorf("working directory: %w", err)
		}
		at.links = append(at.links, byLease)
	}
	if shortTemp && len(at.temp) > maxTemp {
		// The link leads to the parent, so that TMPDIR itself is a directory. Without it the long path serves.
		if short := p.linkPrefix + rand.Text()[:8]; os.Symlink(at.root, short) == nil {
			at.links, at.temp = append(at.links, short), short+"/"+tempPart
		}
	}
	return nil
}

// release removes the links. A path that could not be cleared is not handed out again.
func (p *places) release(at *place, cleared bool) {
	for _, link := range at.links {
		_ = os.Remove(link) // the next process tries again
	}
	if cleared {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.taken, at.root)
	}
}

// removeLinks removes the links that an earlier process left in linkDir.
func (p *places) removeLinks() {
	links, _ := filepath.Glob(p.linkPrefix + "*") // the pattern is valid
	for _, link := range links {
		if target, err := os.Readlink(link); err == nil && strings.HasPrefix(target, p.dir+"/") {
			_ = os.Remove(link) // it may be another user's
		}
	}
}
