// This file stages bundles, which means fetching, verifying and compiling them without activating them.

package participant

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/loader"
)

// maxStaged limits the number of new bundles that are kept compiled while no deployment uses them.
const maxStaged = 2

// Generation is a loaded bundle. It is reference-counted, and is closed when the last reference is released.
type Generation struct {
	Identity bundle.Identity
	Manifest bundle.Manifest
	Docs     map[string]string // pages by path

	code    loader.Generation
	holders atomic.Int64
}

func newGeneration(a *bundle.Artifact, code loader.Generation, docs map[string]string) *Generation {
	return (&Generation{Identity: a.Identity, Manifest: a.Manifest, Docs: docs, code: code}).retain()
}

// Call runs the named policy module on the input, and returns its output.
func (g *Generation) Call(ctx context.Context, module string, input []byte) ([]byte, error) {
	return g.code.Call(ctx, module, input)
}

// Release drops one reference. It does nothing if g is nil.
func (g *Generation) Release() {
	if g != nil && g.holders.Add(-1) == 0 {
		g.code.Close()
	}
}

func (g *Generation) retain() *Generation {
	g.holders.Add(1)
	return g
}

func (g *Generation) verify(ctx context.Context) error { return g.Manifest.Verify(ctx, g.code) }

// replace sets *field to g. It increments the reference count of g, and decrements that of the previous value.
func replace(field **Generation, g *Generation) {
	old := *field
	*field = g.retain()
	old.Release()
}

// staging tracks the loading of one bundle of policy modules. Its result is in the `generation` and
// `err` fields, which are set under the node's lock before `done` is closed.
type staging struct {
	identity   bundle.Identity
	done       chan struct{}
	generation *Generation
	err        error
}

// stageCandidate checks that a new bundle may be deployed on this node, compiles it, and keeps it compiled.
func (n *Node) stageCandidate(ctx context.Context, want bundle.Identity) error {
	g, err := n.stage(ctx, want)
	if err != nil {
		return ErrRefused.Because("%v", err)
	}
	defer g.Release()
	if want.Revision == "" {
		return nil
	}
	current := n.Serving()
	defer current.Release()
	if err := bundle.CheckDirect(current.Manifest, g.Manifest, n.cfg.Loader.ABI()); err != nil {
		return ErrRefused.Because("%v", err)
	}
	// Fetch the bundle even if it is already compiled, because its cache entry may be gone.
	if _, err := n.fetch(ctx, want); err != nil {
		return ErrRefused.Because("%v", err)
	}
	return nil
}

// stage loads the wanted bundle of policy modules, unless it is already loaded. The caller must release the
// returned Generation. If ctx is cancelled, loading continues in the background, and a later call gets the result.
func (n *Node) stage(ctx context.Context, want bundle.Identity) (*Generation, error) {
	for {
		n.mu.Lock()
		if g := n.loaded(want.Revision); g != nil {
			defer n.mu.Unlock()
			if err := g.Identity.Expect(want); err != nil {
				return nil, err
			}
			return g.retain(), nil
		}
		s := n.startStaging(want)
		n.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("revision %s is still loading: %w", want.Revision.Short(), ctx.Err())
		case <-s.done:
		}
		if s.err != nil {
			return nil, s.err
		}
	}
}

// loaded returns a revision's compiled policy modules, or nil if they are not in memory. After a
// rollback that could not be verified, the current modules count as not loaded. The caller must hold mu.
func (n *Node) loaded(revision bundle.Digest) *Generation {
	held := []*Generation{n.current, n.predecessor}
	for _, s := range n.staged {
		held = append(held, s.generation)
	}
	for _, g := range held {
		if g != nil && g.Identity.Revision == revision && !(n.unverified && g == n.current) {
			return g
		}
	}
	return nil
}

// startStaging starts loading a bundle, unless it is already being loaded, and returns the state of that operation. The caller must hold mu.
func (n *Node) startStaging(want bundle.Identity) *staging {
	for _, s := range n.staged {
		if s.identity == want && s.generation == nil {
			return s
		}
	}
	s := &staging{identity: want, done: make(chan struct{})}
	if s.err = n.ctx.Err(); s.err != nil {
		close(s.done)
		return s
	}
	n.staged = append(n.staged, s)
	n.work.Go(func() {
		defer close(s.done)
		g, err := n.load(n.ctx, want)
		n.mu.Lock()
		defer n.mu.Unlock()
		s.generation, s.err = g, err
		n.staged = slices.DeleteFunc(n.staged, func(other *staging) bool { return other == s })
		if err != nil {
			return
		}
		for len(n.staged) >= maxStaged && n.staged[0].generation != nil {
			n.unstage(n.staged[0].generation)
		}
		n.staged = append(n.staged, s)
	})
	return s
}

// unstage removes g from the bundles that are compiled but not active, and releases it. The caller must hold mu.
func (n *Node) unstage(g *Generation) {
	if i := slices.IndexFunc(n.staged, func(s *staging) bool { return s.generation == g }); i >= 0 {
		n.staged = slices.Delete(n.staged, i, i+1)
		g.Release()
	}
}

// load fetches, compiles and verifies a bundle. It is used both during a deployment and when a node
// catches up with the live revision, so that the checks are the same.
func (n *Node) load(ctx context.Context, want bundle.Identity) (g *Generation, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("the loader panicked: %v", r)
		}
	}()
	a := &bundle.Artifact{}
	if want.Revision != "" {
		if a, err = n.fetch(ctx, want); err != nil {
			return nil, err
		}
		if err := bundle.CheckDirect(a.Manifest, a.Manifest, n.cfg.Loader.ABI()); err != nil {
			return nil, err
		}
		if err := n.cfg.Allow.Check(a.Manifest.Names()); err != nil {
			return nil, err
		}
	}
	docs, err := a.Docs()
	if err != nil {
		return nil, err
	}
	code, err := a.Load(ctx, n.cfg.Loader)
	if err != nil {
		return nil, err
	}
	return newGeneration(a, code, docs), nil
}
