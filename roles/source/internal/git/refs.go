// This file lists a Git remote's refs. In the common cases it avoids starting a git process, because a fleet may poll hundreds of idle repositories.

package git

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Refs lists the branches and tags of a remote Git repository at one point in time.
type Refs struct {
	Commits       map[model.Ref]string // the commit of each branch and tag; nil if the refs still match the fingerprint that the caller passed
	DefaultBranch string
	Fingerprint   Fingerprint
}

// UsualBranch guesses the default branch of a repository whose HEAD names a branch that does not exist. It returns "main" or "master" if exactly
// one of them exists, and otherwise "". It never guesses another name, because the default branch gets secrets, and a topic branch must not.
func (r Refs) UsualBranch() string {
	switch main, master := r.Commits[model.BranchRef("main")] != "", r.Commits[model.BranchRef("master")] != ""; {
	case main && !master:
		return "main"
	case master && !main:
		return "master"
	}
	return ""
}

// Fingerprint changes whenever any ref does, those of pull requests included. The zero value matches nothing.
type Fingerprint [sha256.Size]byte

const (
	listTimeout = time.Minute
	maxRefName  = 1024 // in bytes; a ref with a longer name is not built, because the name does not fit into a database index
)

var objectID = lazyregexp.New(`^[0-9a-f]{40}$`)

// IsCommitID reports whether text has the form of a commit's id.
func IsCommitID(text string) bool { return objectID.MatchString(text) }

// List reads the remote's refs. It returns an error unless it has read all of them.
func (g *Git) List(ctx context.Context, r Remote, known Fingerprint) (Refs, error) {
	var folder Fingerprint
	limited := func() (context.Context, context.CancelFunc) {
		return context.WithTimeoutCause(ctx, listTimeout, fmt.Errorf("no answer within %s", listTimeout))
	}
	if path, local := Folder(r.URL); local {
		reading, cancel := limited()
		defer cancel()
		var err error
		if folder, err = g.readFolder(reading, path); err != nil {
			return Refs{}, err
		} else if folder == known && known != (Fingerprint{}) {
			return Refs{Fingerprint: known}, nil
		}
	}
	release, err := g.slot(ctx, r.Forge)
	if err != nil {
		return Refs{}, err
	}
	defer release()
	ctx, cancel := limited()
	defer cancel()
	listing, err := g.advertisement(ctx, r)
	if err != nil { // The direct HTTP request failed, so run `git ls-remote`. Git supports more transports, and its error messages are easy to look up.
		if listing, err = (command{args: []string{"ls-remote", "--symref", "--", r.URL}, remote: r}).output(ctx); err != nil {
			return Refs{}, err
		}
	}
	refs := Refs{Fingerprint: folder}
	if folder == (Fingerprint{}) {
		if refs.Fingerprint = sha256.Sum256(listing); refs.Fingerprint == known {
			return refs, nil
		}
	}
	return refs, refs.parse(string(listing))
}

// parse reads the output of `git ls-remote --symref`.
func (r *Refs) parse(listing string) error {
	r.Commits = map[model.Ref]string{}
	for line := range strings.Lines(listing) {
		id, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		// An annotated tag is followed by a line with the suffix ^{}, which has the commit that it points to.
		ref := model.Ref(strings.TrimSuffix(name, "^{}"))
		target, symbolic := strings.CutPrefix(id, "ref: ")
		switch {
		case !utf8.ValidString(line) || len(name) > maxRefName || strings.ContainsRune(line, 0):
		case symbolic && name == "HEAD":
			r.DefaultBranch = model.Ref(target).Branch()
		case symbolic || ref.Branch() == "" && ref.Tag() == "":
		case !objectID.MatchString(id):
			return fmt.Errorf("%.70q is not a SHA-1 commit id; repositories in other object formats are not supported", id)
		default:
			r.Commits[ref] = id
		}
	}
	return nil
}

var errNotSmart = errors.New("the response does not follow Git's smart HTTP protocol")

// advertisement asks an HTTP server for its refs, and returns them as ls-remote prints them.
func (g *Git) advertisement(ctx context.Context, r Remote) ([]byte, error) {
	if !strings.HasPrefix(r.URL, "http://") && !strings.HasPrefix(r.URL, "https://") {
		return nil, errNotSmart
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.URL+"/info/refs?service=git-upload-pack", nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", "git/forgeyard") // Some servers recognize Git requests by the User-Agent prefix "git/".
	req.Header.Set("Cache-Control", "no-cache")
	if r.Authorization != "" {
		req.Header.Set("Authorization", r.Authorization)
	}
	answer, err := g.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK || answer.Header.Get("Content-Type") != "application/x-git-upload-pack-advertisement" {
		return nil, errNotSmart
	}
	return readAdvertisement(io.LimitReader(answer.Body, maxOutput))
}

// readAdvertisement parses a Git ref advertisement in pkt-line format: the service name, a flush packet, the refs, and a
// final flush packet. It requires the final flush, because refs missing from a truncated list would be treated as deleted.
func readAdvertisement(body io.Reader) (listing []byte, err error) {
	r := bufio.NewReader(body)
	for flushes := 0; flushes < 2; {
		var size [4]byte
		if _, err := io.ReadFull(r, size[:]); err != nil {
			return nil, err
		}
		n, err := strconv.ParseUint(string(size[:]), 16, 16)
		switch {
		case err != nil || n > 0 && n <= 4:
			return nil, errNotSmart
		case n == 0:
			flushes++
			continue
		}
		packet := make([]byte, n-4)
		if _, err := io.ReadFull(r, packet); err != nil {
			return nil, err
		}
		line, capabilities, _ := strings.Cut(strings.TrimSuffix(string(packet), "\n"), "\x00")
		id, name, _ := strings.Cut(line, " ")
		switch {
		case flushes == 0 && id == "#":
			continue
		case flushes == 0 || !objectID.MatchString(id) || strings.Contains(name, "\n"):
			return nil, errNotSmart
		}
		for c := range strings.FieldsSeq(capabilities) {
			if target, ok := strings.CutPrefix(c, "symref=HEAD:"); ok {
				listing = fmt.Appendf(listing, "ref: %s\tHEAD\n", target)
			}
		}
		listing = fmt.Appendf(listing, "%s\t%s\n", id, name)
	}
	_, _ = io.CopyN(io.Discard, r, 1) // reaching the end lets the connection be used again
	return listing, nil
}

// readFolder returns the fingerprint of a local repository's refs. It gives up when ctx is cancelled. A read that hangs on a
// network share cannot be interrupted, so it is left running. No new read of that folder starts until the hung one returns.
func (g *Git) readFolder(ctx context.Context, dir string) (Fingerprint, error) {
	g.mu.Lock()
	if g.reading[dir] == nil {
		g.reading[dir] = make(chan struct{}, 1)
	}
	turn := g.reading[dir]
	g.mu.Unlock()
	var f Fingerprint
	var read <-chan error
	select {
	case turn <- struct{}{}:
		read = tasks.Async(func() error {
			defer func() { <-turn }()
			f = g.folderFingerprint(dir)
			return nil
		})
	case <-ctx.Done():
	}
	select {
	case err := <-read:
		return f, err
	case <-ctx.Done():
		return Fingerprint{}, fmt.Errorf("read the folder %s: %w", dir, context.Cause(ctx))
	}
}

// folderFingerprint returns a fingerprint of the files in which a local bare repository keeps its refs, or zero if one
// cannot be read. It starts watching each folder before reading it, so that no change is missed.
func (g *Git) folderFingerprint(dir string) Fingerprint {
	h := sha256.New()
	add := func(path string) error {
		text, err := os.ReadFile(path)
		fmt.Fprintf(h, "%s %d %s", path, len(text), text)
		return err
	}
	err := errors.Join(add(filepath.Join(dir, "HEAD")), filepath.WalkDir(filepath.Join(dir, "refs"), func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		} else if e.IsDir() {
			g.watcher.add(dir, path)
			return nil
		}
		return add(path)
	}))
	for _, name := range []string{"packed-refs", "reftable/tables.list"} {
		if failed := add(filepath.Join(dir, name)); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	if err != nil {
		return Fingerprint{}
	}
	return Fingerprint(h.Sum(nil))
}
