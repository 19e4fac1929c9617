// This file caches compiled WebAssembly code on disk. The wazero runtime executes a cache entry
// without verifying it, so each entry is first checked against a digest recorded at compile time.

package wasmhost

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tetratelabs/wazero"
)

// spareEntries is how many modules that are no longer loaded keep their compiled code in the cache. A
// rollback can then skip compilation, even after the daemon has restarted.
const spareEntries = 6

var errEntryChanged = errors.New("the compiled code does not match its recorded digest, and is compiled again")

// cacheEntry is the directory of one module's compiled code; "" means no cache.
type cacheEntry string

func (h *Host) cacheEntry(key moduleKey) cacheEntry {
	if h.cfg.CacheDir == "" {
		return ""
	}
	return cacheEntry(filepath.Join(h.cfg.CacheDir, fmt.Sprintf("%x-%d", key.Digest, key.Memory)))
}

func (e cacheEntry) codeDir() string    { return filepath.Join(string(e), "code") }
func (e cacheEntry) digestFile() string { return filepath.Join(string(e), "digest") }

// compile loads a module's compiled code from the cache entry. On a miss, it compiles the module and
// caches the result. A cache error is not fatal, and is returned in `problem` instead of `err`.
func (e cacheEntry) compile(ctx context.Context, key moduleKey, code []byte) (p *program, problem, err error) {
	if sha256.Sum256(code) != key.Digest {
		return nil, nil, errors.New("the loaded code does not match its sha256")
	}
	var unstored error
	if e != "" {
		if p, problem = e.load(ctx, key, code); p != nil {
			return p, nil, nil
		}
		if p, unstored = e.store(ctx, key, code); p != nil {
			return p, errors.Join(problem, unstored), nil
		}
	}
	// Compile again without the cache. wazero reports a full disk as a compile error, so only a failure without the cache shows that the module itself is at
	// fault.
	if p, err = compile(ctx, code, key.Memory, nil); err != nil {
		return nil, nil, err
	}
	return p, errors.Join(problem, unstored), nil
}

// load returns the cached program, or nil and no error if there is no entry.
func (e cacheEntry) load(ctx context.Context, key moduleKey, code []byte) (*program, error) {
	recorded, err := os.ReadFile(e.digestFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	matches := func() bool {
		digest, err := e.digest(key)
		return err == nil && digest == string(recorded)
	}
	// Each wazero version creates its own subdirectory in the cache entry. After a version change, the
	// entry's digest therefore no longer matches, and the module is recompiled.
	cache, err := wazero.NewCompilationCacheWithDir(e.codeDir())
	if err != nil {
		return nil, err
	}
	if !matches() {
		return nil, errEntryChanged
	}
	p, err := compile(ctx, code, key.Memory, cache)
	if err != nil {
		return nil, err
	}
	// Check the cache entry's digest again, because the entry may have changed during loading. For
	// example, wazero adds a file to it when running on a different CPU model.
	if !matches() {
		p.close()
		return nil, errEntryChanged
	}
	_ = os.Chtimes(string(e), time.Time{}, time.Now()) // Ignore an error, because the modification time only affects the order of pruning.
	return p, nil
}

// store clears the cache entry, and compiles a WebAssembly module into it. If compiling succeeds but
// the entry's digest cannot be saved, it returns the usable program together with the error.
func (e cacheEntry) store(ctx context.Context, key moduleKey, code []byte) (*program, error) {
	if err := os.RemoveAll(string(e)); err != nil {
		return nil, err
	}
	cache, err := wazero.NewCompilationCacheWithDir(e.codeDir())
	if err != nil {
		return nil, err
	}
	p, err := compile(ctx, code, key.Memory, cache)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(string(e)))
	}
	digest, err := e.digest(key)
	if err != nil {
		return p, err
	}
	// The write need not be atomic, because a partial digest only invalidates the cache entry.
	return p, os.WriteFile(e.digestFile(), []byte(digest), 0o600)
}

// digest hashes the entry together with the module's key, so that a copy of another module's entry is rejected.
func (e cacheEntry) digest(key moduleKey) (string, error) {
	sum, files := sha256.New(), os.DirFS(e.codeDir())
	fmt.Fprintf(sum, "%x %d\n", key.Digest, key.Memory)
	err := fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		fmt.Fprintf(sum, "%q\n", name)
		if err != nil || d.IsDir() {
			return err
		}
		if !d.Type().IsRegular() {
			return fs.ErrInvalid
		}
		f, err := files.Open(name)
		if err != nil {
			return err
		}
		size, err := io.Copy(sum, f)
		fmt.Fprintf(sum, "\n%d\n", size)
		return errors.Join(err, f.Close())
	})
	return fmt.Sprintf("%x\n", sum.Sum(nil)), err
}

// pruneCache deletes old compiled code from the disk cache. It keeps the entries of loaded modules,
// and up to spareEntries of the most recently used others.
func (h *Host) pruneCache() {
	entries, _ := os.ReadDir(h.cfg.CacheDir) // The error is ignored, because the cache directory may not exist.
	loaded := map[string]bool{}
	h.mu.Lock()
	for key := range h.shared {
		loaded[filepath.Base(string(h.cacheEntry(key)))] = true
	}
	h.mu.Unlock()
	var spare []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil && !loaded[e.Name()] {
			spare = append(spare, info)
		}
	}
	slices.SortFunc(spare, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, old := range spare[min(len(spare), spareEntries):] {
		if err := os.RemoveAll(filepath.Join(h.cfg.CacheDir, old.Name())); err != nil {
			h.cfg.Logger.Warn("old compiled code could not be removed", "error", err)
		}
	}
}
