// This file resolves a registry's tag before any revision uses it, by pulling the image.

package revisions

import (
	"context"
	"crypto/rand"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// lookupWait is how long an answer waits for the pull. It is shorter than the daemon's timeout.
	lookupWait  = time.Second
	pullTimeout = 15 * time.Minute
	// lookupRetention is how long a pulled image stays on the host unless a revision uses it.
	lookupRetention = 10 * time.Minute
	maxPulls        = 4
)

// Lookups runs the image lookups of a host. It is safe for concurrent use.
type Lookups struct {
	life    context.Context
	dir     string
	machine Machine
	logger  *slog.Logger
	work    tasks.Children

	mu      sync.Mutex
	all     map[wire.ImageLookup]*lookup
	pulling int
}

type lookup struct {
	done   chan struct{}
	answer wire.Answer // valid once done is closed
}

// StartLookups returns Lookups that record their images in dir, and run until ctx is done. The caller must then call Wait.
func StartLookups(ctx context.Context, dir string, m Machine, logger *slog.Logger) *Lookups {
	ls := &Lookups{life: ctx, dir: dir, machine: m, logger: logger, all: map[wire.ImageLookup]*lookup{}}
	leftovers, _ := os.ReadDir(dir) // A missing folder counts as empty.
	for _, entry := range leftovers {
		ls.work.Go(func() { ls.expire(filepath.Join(dir, entry.Name())) })
	}
	return ls
}

// Wait returns when all pulls have stopped.
func (ls *Lookups) Wait() { ls.work.Wait() }

// Answer begins or continues a lookup. The pull outlasts ctx, so that it survives the loss of a daemon.
func (ls *Lookups) Answer(ctx context.Context, r wire.ImageLookup) wire.Answer {
	l := ls.join(r)
	select {
	case <-l.done:
		return l.answer
	case <-ctx.Done():
	case <-time.After(lookupWait):
	}
	return wire.Answer{More: true}
}

func (ls *Lookups) join(r wire.ImageLookup) *lookup {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if l := ls.all[r]; l != nil {
		return l
	}
	l := &lookup{done: make(chan struct{})}
	if ls.pulling < maxPulls { // Otherwise a repetition of the request starts the pull.
		ls.pulling++
		ls.all[r] = l
		ls.work.Go(func() { ls.run(r, l) })
	}
	return l
}

func (ls *Lookups) run(r wire.ImageLookup, l *lookup) {
	records := filepath.Join(ls.dir, rand.Text())
	l.answer = ls.pull(r.Image, records)
	close(l.done)
	ls.mu.Lock()
	ls.pulling--
	ls.mu.Unlock()

	ls.expire(records)
	ls.mu.Lock()
	delete(ls.all, r)
	ls.mu.Unlock()
}

func (ls *Lookups) pull(image, records string) wire.Answer {
	ctx, cancel := context.WithTimeout(ls.life, pullTimeout)
	defer cancel()
	digest, err := ls.machine.LoadImage(ctx, process.Image{Name: image, Records: records})
	switch {
	case ls.life.Err() != nil:
		return wire.Answer{Error: "its keeper is stopping"}
	case err != nil:
		return wire.Answer{Note: err.Error()}
	}
	return wire.Answer{Text: digest}
}

// expire waits for lookupRetention, and then releases the image that is recorded in a folder.
func (ls *Lookups) expire(records string) {
	if backoff.Sleep(ls.life, lookupRetention) != nil {
		return
	}
	if _, err := os.Stat(records); err != nil { // The pull has failed.
		return
	}
	if err := ls.machine.RemoveImages(ls.life, records); err != nil {
		ls.logger.Warn("cannot remove an image that was pulled to resolve its tag", "err", err)
	}
}
