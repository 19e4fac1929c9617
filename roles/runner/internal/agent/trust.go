// Discarding the caches, bases and prepared trees of an agent that has become trusted.

package agent

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// trustFile holds the token of the trust under which the cache store was last emptied. An earlier job could write the
// file, but could not know the token.
const trustFile = "trust"

// trustState knows whether the store has been emptied under the present trust.
type trustState struct {
	mu    sync.Mutex
	token string
}

// adopt empties the store if an offer's token is new. Other attempts wait meanwhile.
func (t *trustState) adopt(token, dir string, store *cache.Store, w workspace) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if token == "" || token == t.token {
		return nil
	}
	path, trash := filepath.Join(dir, trustFile), filepath.Join(w.path(stagePart), "untrusted")
	if stored, err := os.ReadFile(path); err != nil || string(stored) != token {
		if err := os.Mkdir(trash, 0o700); err != nil {
			return err
		}
		// The trash is removed at once, because it would count as the job's disk usage.
		if err := errors.Join(store.Clear(trash), workspace{root: trash, reclaim: w.reclaim}.remove()); err != nil {
			return err
		}
		if err := atomicfile.Write(path, []byte(token), 0o600); err != nil {
			return err
		}
	}
	t.token = token
	return nil
}
