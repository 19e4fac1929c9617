// This file manages the participant's bundle cache, and the file that records its deployment state across restarts (the fence file).

package participant

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

func (n *Node) cacheDir() string  { return filepath.Join(n.cfg.DataDir, "cache", "deploy") }
func (n *Node) fencePath() string { return filepath.Join(n.cfg.DataDir, "deploy", "fence.json") }

const (
	cacheSuffix = ".tar"
)

func cacheName(revision bundle.Digest) string { return revision.Hex() + cacheSuffix }

// fetch returns the verified bundle, from the cache or else from the artifact store.
func (n *Node) fetch(ctx context.Context, want bundle.Identity) (*bundle.Artifact, error) {
	digest, err := artifactmodel.ParseDigest(string(want.Revision))
	if err != nil {
		return nil, err
	}
	path := filepath.Join(n.cacheDir(), cacheName(want.Revision))
	data, err := os.ReadFile(path)
	if err == nil && bundle.DigestOf(data) != want.Revision {
		n.cfg.Logger.Warn("a cached bundle is damaged; it is set aside and fetched again", "file", path)
		err = errors.Join(fs.ErrInvalid, os.Rename(path, filepath.Join(n.cacheDir(), damagedName)))
	}
	if err != nil {
		if data, err = n.download(ctx, digest); err != nil {
			return nil, fmt.Errorf("fetch bundle %s: %w", want.Revision.Short(), err)
		}
		if err := writeDurably(path, data); err != nil {
			return nil, fmt.Errorf("cache bundle %s: %w", want.Revision.Short(), err)
		}
		n.downloads.Add(1)
	}
	a, err := bundle.Read(data)
	if err != nil {
		return nil, err
	}
	return a, a.Identity.Expect(want)
}

func (n *Node) download(ctx context.Context, digest artifactmodel.Digest) ([]byte, error) {
	if n.cfg.Blobs == nil {
		return nil, errors.New("this daemon has no artifact store (cas.url)")
	}
	r, _, err := n.cfg.Blobs.Get(ctx, digest)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, bundle.MaxArtifact+1))
}

// damagedName is the name under which the last damaged cache entry is kept, for an operator to inspect.
const damagedName = "damaged"

// prune removes cached bundles, except those listed in "keep" and those prepared for a deployment. It
// does nothing while any bundle is being loaded, because loading may write to the cache.
func (n *Node) prune(keep ...bundle.Digest) (done bool, err error) {
	entries, err := os.ReadDir(n.cacheDir())
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.staged {
		if s.generation == nil {
			return false, err
		}
		keep = append(keep, s.identity.Revision)
	}
	for _, e := range entries {
		// Remove only finished entries, because another fetch may be writing its temporary file.
		if strings.HasSuffix(e.Name(), cacheSuffix) && !slices.ContainsFunc(keep, func(d bundle.Digest) bool { return cacheName(d) == e.Name() }) {
			err = errors.Join(err, os.Remove(filepath.Join(n.cacheDir(), e.Name())))
		}
	}
	return true, err
}

// removeLeftovers deletes the temporary files of a process that was killed while it wrote them.
func (n *Node) removeLeftovers() {
	for _, dir := range []string{n.cacheDir(), filepath.Dir(n.fencePath())} {
		entries, _ := os.ReadDir(dir) // The error is ignored, because the directory may not exist yet.
		for _, e := range entries {
			if atomicfile.IsTemporary(e.Name()) {
				_ = os.Remove(filepath.Join(dir, e.Name())) // The error is ignored, because the next start tries again.
			}
		}
	}
}

// fence is the state of deployments that a node saves to disk for crash recovery. It does not include
// the policy modules' code or any deployment token.
type fence struct {
	Revision     bundle.Digest       `json:"revision"`
	Transactions []fencedTransaction `json:"transactions,omitempty"`
}

type fencedTransaction struct {
	Deployment   string                   `json:"deployment"`
	Target       string                   `json:"target"`
	State        model.TransactionState   `json:"state"`
	Candidate    bundle.Digest            `json:"candidate"`
	PriorModules map[string]bundle.Digest `json:"prior_modules"`
	TokenSHA256  string                   `json:"token_sha256"`
}

func (n *Node) writeFence() error {
	n.mu.Lock()
	f := fence{Revision: n.current.Identity.Revision}
	for id, t := range n.open {
		prior := map[string]bundle.Digest{}
		for _, m := range t.prior.Manifest.Modules {
			prior[m.Name] = m.SHA256
		}
		f.Transactions = append(f.Transactions, fencedTransaction{
			Deployment: id, Target: t.binding.Target, State: t.state, Candidate: t.binding.Candidate.Revision,
			PriorModules: prior, TokenSHA256: hex.EncodeToString(t.token[:]),
		})
	}
	n.mu.Unlock()
	text, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return writeDurably(n.fencePath(), text)
}

// readFence reads the deployment state that the daemon saved on disk before it restarted. It returns true if policy modules
// may be live. That is assumed if the daemon was running modules, if it was in a deployment, or if the file is unreadable.
func (n *Node) readFence() (deployed bool) {
	text, err := os.ReadFile(n.fencePath())
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	var f fence
	if err := errors.Join(err, json.Unmarshal(text, &f)); err != nil {
		n.cfg.Logger.Warn("the file that records this node's deployment state is unreadable; the live revision will be read from PostgreSQL",
			"file", n.fencePath(), "error", err)
		return true
	}
	for _, t := range f.Transactions {
		n.cfg.Logger.Warn("this daemon's previous process exited during a deployment; the live revision will be read from PostgreSQL",
			"deployment", t.Deployment)
	}
	return f.Revision != "" || len(f.Transactions) > 0
}

// writeDurably atomically replaces a file, giving it mode 0600. It creates the directory if needed.
func writeDurably(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, content, 0o600)
}
