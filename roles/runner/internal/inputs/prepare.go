// This file unpacks recently used bases (packed source trees) while the agent is idle, so that later
// jobs start faster. A base is unpacked once for each job that recently used it.

package inputs

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/prepared"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// spareDir is the subdirectory of the agent's directory in which source trees are unpacked in advance.
const spareDir = "spare"

// prepareAfter is how long the agent must be idle before it unpacks a source tree in advance. It is longer than the gap between the jobs of a run.
const prepareAfter = time.Second

func baseKey(base model.Digest) string { return base.Hex()[:32] }

// Config holds the settings of an Unpacker.
type Config struct {
	Dir    string       // the agent's directory
	Store  *cache.Store // holds the base source trees, and the source trees that were unpacked in advance
	Disk   int64        // the most bytes to which the inputs of one attempt may unpack
	Slots  int
	Remove func(dir string) error
	Logger *slog.Logger
}

// Unpacker unpacks the inputs of an agent's attempts.
type Unpacker struct {
	cfg          Config
	preparations preparations
}

// New returns an Unpacker. To have it prepare source trees in advance, the caller must also run PrepareTrees.
func New(cfg Config) *Unpacker {
	return &Unpacker{cfg: cfg, preparations: preparations{idle: make(chan struct{}, 1)}}
}

// RemoveLeftovers removes the tree that an earlier agent was preparing.
func (u *Unpacker) RemoveLeftovers() error { return u.cfg.Remove(filepath.Join(u.cfg.Dir, spareDir)) }

// Pause suspends the background unpacking of source trees for future jobs until resume is called. It also cancels
// any unpacking in progress. Otherwise a running job could modify such a tree before its checksum is computed.
func (u *Unpacker) Pause() (resume func()) { return u.preparations.pause() }

// PrepareTrees prepares source trees for future jobs whenever the agent is idle, until ctx is done.
func (u *Unpacker) PrepareTrees(ctx context.Context) {
	for {
		select {
		case <-u.preparations.idle:
		case <-ctx.Done():
			return
		}
		for more := backoff.Sleep(ctx, prepareAfter) == nil; more; {
			more = u.prepareNext(ctx)
		}
	}
}

func (u *Unpacker) prepareNext(ctx context.Context) (more bool) {
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	tree, found := u.preparations.next(interrupt)
	if found {
		if err := u.prepare(ctx, tree); err != nil && ctx.Err() == nil {
			u.cfg.Logger.Debug("a source tree could not be unpacked in advance, so the next job unpacks its own", "base", tree.base, "err", err)
		}
	}
	return found && ctx.Err() == nil
}

func (u *Unpacker) prepare(ctx context.Context, tree wantedTree) error {
	stage := filepath.Join(u.cfg.Dir, spareDir)
	defer u.discard(stage)
	if err := errors.Join(u.cfg.Remove(stage), os.Mkdir(stage, 0o700)); err != nil {
		return err
	}
	if made, err := u.cfg.Store.MakeRoomForTree(tree.base, tree.bytes, stage); !made {
		return err
	}
	base, err := u.cfg.Store.Open(ctx, baseKey(tree.base), stage, false, func(string) error { return errors.New("the base archive is no longer cached") })
	if err != nil {
		return err
	}
	defer base.Close()
	dir := filepath.Join(stage, "tree")
	seal, err := prepared.Unpack(ctx, base, tree.base, dir, artifact.Limits{Bytes: min(u.cfg.Disk, transfer.MaxBytes)})
	if err = errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	return u.cfg.Store.PutTree(tree.base, seal, dir, stage, u.cfg.Slots)
}

func (u *Unpacker) discard(stage string) {
	if err := u.cfg.Remove(stage); err != nil {
		u.cfg.Logger.Warn("unused source trees or evicted caches could not be removed", "err", err)
	}
}
