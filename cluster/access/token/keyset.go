// This file loads the public keys that a daemon trusts. The configured files and directories are reloaded as tokens are verified.

package token

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// The limits of a key set.
const (
	MaxKeys    = 64
	rereadTime = time.Second // how often the key files are read again
)

// Keys is a set of trusted public keys. It is safe for concurrent use.
type Keys struct {
	paths []string
	now   func() time.Time
	log   *slog.Logger

	mu     sync.Mutex
	keys   map[string]ed25519.PublicKey
	looked time.Time
	failed string // the last logged error, so that a persistent one is logged only once
}

// OpenKeys reads the public keys in the given files, and in the *.pub files of the given directories. It fails if any
// is unreadable. If a file is removed or damaged later, only its key stops being trusted, within a second.
func OpenKeys(paths []string, now func() time.Time, log *slog.Logger) (*Keys, error) {
	k := &Keys{paths: paths, now: now, log: log}
	keys, err := k.read()
	if err != nil {
		return nil, err
	}
	k.keys, k.looked = keys, now()
	return k, nil
}

// Count returns the number of trusted keys.
func (k *Keys) Count() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.refresh()
	return len(k.keys)
}

// Find returns the public key with the given key id (a token's kid header).
func (k *Keys) Find(id string) (ed25519.PublicKey, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.refresh()
	key, ok := k.keys[id]
	return key, ok
}

// refresh reloads the files. The caller must hold mu. The few small files are read at most once a
// second, and only while tokens arrive, so no file watcher is needed.
func (k *Keys) refresh() {
	if k.now().Sub(k.looked) < rereadTime {
		return
	}
	keys, err := k.read()
	k.keys, k.looked = keys, k.now()
	text := ""
	if err != nil {
		text = err.Error()
	}
	if text != "" && text != k.failed {
		k.log.Warn("a token key cannot be used; tokens signed with it are refused", "error", err)
	}
	k.failed = text
}

// read returns all readable keys, and an error if some could not be read.
func (k *Keys) read() (map[string]ed25519.PublicKey, error) {
	keys := map[string]ed25519.PublicKey{}
	var faults []error
	for _, path := range k.paths {
		files, err := keyFiles(path)
		if err != nil {
			faults = append(faults, err)
		}
		for _, file := range files {
			key, err := readPublic(file)
			switch {
			case err != nil:
				faults = append(faults, err)
			case len(keys) == MaxKeys:
				return keys, errors.Join(append(faults, fmt.Errorf("there are more than %d token keys", MaxKeys))...)
			default:
				keys[KeyID(key)] = key
			}
		}
	}
	return keys, errors.Join(faults...)
}

func keyFiles(path string) ([]string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("token keys: %w", err)
	}
	if !info.IsDir() {
		return []string{path}, nil
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, fmt.Errorf("token keys: %w", err)
	}
	var files []string
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), PublicSuffix) {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}
	return files, nil
}
