// This file watches Git repositories in local folders. They send no webhooks, so watching is how a push is noticed
// at once. Polling catches the pushes that watching misses, such as those from another machine to a shared folder.

package git

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// watcher tracks the folders in which repositories keep their refs. It does nothing unless Git.Watch is running.
type watcher struct {
	mu           sync.Mutex
	events       *os.File
	repositories map[int]string  // by watch descriptor
	changed      map[string]bool // by repository
}

// Folder returns the path in a repository's URL, and reports whether the URL refers to a folder on this machine.
func Folder(url string) (path string, ok bool) {
	path = strings.TrimPrefix(url, "file://")
	return path, filepath.IsAbs(path)
}

// TakeChange reports whether Watch has seen a ref of a repository change since the last call.
func (g *Git) TakeChange(url string) bool {
	path, _ := Folder(url)
	w := &g.watcher
	w.mu.Lock()
	defer w.mu.Unlock()
	changed := w.changed[path]
	delete(w.changed, path)
	return changed
}
