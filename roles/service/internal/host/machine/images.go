// Loading and removing images. Each revision gives its image a name of its own, so the runtime counts who needs one.

package machine

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/keeper"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// imageFacts is what `image inspect` says, in Podman and in Docker. It is also the content of a record.
type imageFacts struct {
	ID                    string
	Digest                string // only Podman has it
	RepoTags, RepoDigests []string
	Config                struct{ Entrypoint, Cmd, Env []string }
}

const ownImages = "localhost/forgeyard-"

func recordOf(i keeper.Image) string {
	_, digest, _ := strings.Cut(i.Digest, ":")
	return filepath.Join(i.Records, filepath.Base(cmp.Or(digest, "layout"))+".json")
}

// ownName is the name under which a record's image stays in the runtime.
func ownName(record string) string {
	return fmt.Sprintf("%s%.12x", ownImages, sha256.Sum256([]byte(record)))
}

func readRecord(record string) (facts imageFacts, err error) {
	text, err := os.ReadFile(record)
	if err == nil {
		err = json.Unmarshal(text, &facts)
	}
	return facts, err
}

// ask runs a command of the runtime and returns its output.
func (r runtime) ask(ctx context.Context, dir string, input io.Reader, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, r.argv[0], slices.Concat(r.argv[1:], args)...)
	cmd.Dir, cmd.Stdin, cmd.Stderr, cmd.WaitDelay = dir, input, &stderr, time.Second
	out, err := cmd.Output()
	if err != nil {
		lines := strings.Split(strings.TrimSpace(stderr.String()), "\n")
		return "", fmt.Errorf("%s %s: %s", filepath.Base(r.argv[0]), args[0], cmp.Or(lines[len(lines)-1], err.Error()))
	}
	return strings.TrimSpace(string(out)), nil
}

func (r runtime) inspect(ctx context.Context, name string) (imageFacts, error) {
	var found []imageFacts
	text, err := r.ask(ctx, "/", nil, "image", "inspect", name)
	if err == nil {
		err = json.Unmarshal([]byte(text), &found)
	}
	if err != nil || len(found) == 0 {
		return imageFacts{}, cmp.Or(err, os.ErrNotExist)
	}
	return found[0], nil
}

// lockNames lets the environments and keepers of this machine take turns in changing the names of images, since of two
// changes at once one can be lost. An abstract socket's name is the lock. Any process can take that, so the wait is bounded.
func lockNames(ctx context.Context) (unlock func()) {
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	for {
		if lock, err := net.Listen("unix", "@forgeyard-image-names"); err == nil {
			return func() { _ = lock.Close() }
		}
		if backoff.Sleep(ctx, 20*time.Millisecond) != nil {
			return func() {}
		}
	}
}

// LoadImage implements keeper.Images.
func (m *Machine) LoadImage(ctx context.Context, i keeper.Image) (digest string, err error) {
	r, err := m.containers.runtime()
	if err == nil {
		_, err = m.containers.launcher()
	}
	if err != nil {
		return "", fmt.Errorf("image: %w", err)
	}
	if _, err := readRecord(recordOf(i)); err == nil {
		if _, err := r.inspect(ctx, ownName(recordOf(i))); err == nil {
			return i.Digest, nil
		}
	}
	var facts imageFacts
	if i.Layout != "" {
		facts, err = r.loadLayout(ctx, i.Layout, ownName(recordOf(i)))
	} else {
		facts, i.Digest, err = r.pull(ctx, i.Name, i.Digest)
	}
	if name := ownName(recordOf(i)); err == nil && !slices.Contains(facts.RepoTags, name+":latest") {
		unlock := lockNames(ctx)
		_, err = r.ask(ctx, "/", nil, "tag", facts.ID, name)
		unlock()
	}
	if err != nil {
		return "", fmt.Errorf("image: %w", err)
	}
	text, _ := json.Marshal(facts) // only strings
	return i.Digest, errors.Join(os.MkdirAll(i.Records, 0o700), atomicfile.Write(recordOf(i), text, 0o600))
}

func (r runtime) loadLayout(ctx context.Context, layout, name string) (imageFacts, error) {
	if r.docker {
		archive, w := io.Pipe()
		defer archive.Close()
		go func() { w.CloseWithError(writeDockerArchive(w, layout, name+":latest")) }() // ends when archive is closed
		if _, err := r.ask(ctx, "/", archive, "load", "--quiet"); err != nil {
			return imageFacts{}, err
		}
		return r.inspect(ctx, name)
	}
	// Podman names an image after the layout's path, and refuses a path that makes no valid name.
	dir, err := os.MkdirTemp("", "forgeyard-image")
	if err != nil {
		return imageFacts{}, err
	}
	defer os.RemoveAll(dir)
	if err := os.Symlink(layout, filepath.Join(dir, path.Base(name))); err != nil {
		return imageFacts{}, err
	}
	id, err := r.ask(ctx, dir, nil, "pull", "--quiet", "oci:"+path.Base(name))
	if err != nil {
		return imageFacts{}, err
	}
	return r.inspect(ctx, id)
}

// repository returns a name without its tag and digest, as Docker writes it.
func repository(name string) string {
	name, _, _ = strings.Cut(name, "@")
	if i := strings.LastIndexByte(name, ':'); i > strings.LastIndexByte(name, '/') {
		name = name[:i]
	}
	return strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
}

// pull fetches an image by its digest, or else by its name, and returns the digest.
func (r runtime) pull(ctx context.Context, name, digest string) (imageFacts, string, error) {
	if _, named, ok := strings.Cut(name, "@"); ok {
		digest = named
	}
	if digest != "" {
		name = repository(name) + "@" + digest
	}
	if host, _, has := strings.Cut(name, "/"); !has || host != "localhost" && !strings.ContainsAny(host, ".:") {
		name = "docker.io/" + name // Debian's Podman knows no registry to look in
	}
	if digest != "" {
		if facts, err := r.inspect(ctx, name); err == nil {
			return facts, digest, nil
		}
	}
	if _, err := r.ask(ctx, "/", nil, "pull", "--quiet", name); err != nil {
		return imageFacts{}, "", err
	}
	facts, err := r.inspect(ctx, name)
	if err != nil || digest != "" {
		return facts, digest, err
	}
	for _, pinned := range facts.RepoDigests {
		if _, found, _ := strings.Cut(pinned, "@"); repository(pinned) == repository(name) && (digest == "" || found == facts.Digest) {
			digest = found
		}
	}
	if digest == "" {
		err = fmt.Errorf("the runtime names no digest of %s", name)
	}
	return facts, digest, err
}

// RemoveImages implements keeper.Images.
func (m *Machine) RemoveImages(ctx context.Context, records string) error {
	r, err := m.containers.runtime()
	entries, unread := os.ReadDir(records)
	if err = errors.Join(err, unread); err != nil {
		return err
	}
	defer lockNames(ctx)()
	for _, entry := range entries {
		name := ownName(filepath.Join(records, entry.Name()))
		facts, err := r.inspect(ctx, name)
		if err != nil {
			continue // somebody else has removed it
		}
		if _, err := r.ask(ctx, "/", nil, "rmi", name); err != nil {
			return err
		}
		// The image goes with its last revision, also if a registry's name still holds it.
		left, err := r.inspect(ctx, facts.ID)
		pulled := entry.Name() != filepath.Base(recordOf(keeper.Image{}))
		if err == nil && !slices.ContainsFunc(left.RepoTags, func(tag string) bool { return !pulled || strings.HasPrefix(tag, ownImages) }) {
			_, _ = r.ask(ctx, "/", nil, "rmi", facts.ID) // it stays if somebody else uses it
		}
	}
	return os.RemoveAll(records)
}
