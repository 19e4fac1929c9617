// This file implements the workers, tasks and images of a simulated host.

package hosttest

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"

	hostprocess "github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Processes returns the sorted names and versions of an environment's live `run` processes, such as "worker.2 1.4.0".
func (h *Host) Processes(environment string) (list []string) {
	for _, p := range h.booted().processesOf(environment) {
		list = append(list, p.name+" "+p.version)
	}
	slices.Sort(list)
	return list
}

// RunsTasks returns how many tasks of the environment are running.
func (h *Host) RunsTasks(environment string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.befores[tasksOf(environment)]
}

// tasksOf returns the key for counting an environment's running tasks in the map Host.befores. The
// same map counts its `before` commands under another key.
func tasksOf(environment string) string { return "tasks of " + environment }

// MoveTag sets the digest to which the host resolves an image's name. An empty digest deletes the tag.
func (h *Host) MoveTag(image, digest string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tags[image] = digest
}

// LoadImage resolves a tag that MoveTag has not set to a different digest on each host, as if it had moved between the pulls.
func (m *machine) LoadImage(_ context.Context, i hostprocess.Image) (string, error) {
	m.host.mu.Lock()
	tagged, moved := m.host.tags[i.Name]
	m.host.mu.Unlock()
	switch _, named, pinned := strings.Cut(i.Name, "@"); {
	case i.Name == "" || i.Digest != "":
	case pinned:
		i.Digest = named
	case moved && tagged == "":
		return "", fmt.Errorf("image: %s: manifest unknown", i.Name)
	case moved:
		i.Digest = tagged
	default:
		i.Digest = fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(m.host.Name+i.Name)))
	}
	return i.Digest, os.MkdirAll(i.Records, 0o700)
}

func (m *machine) RemoveImages(_ context.Context, records string) error { return os.RemoveAll(records) }

func (m *machine) CheckImage(context.Context, hostprocess.Image, model.Service) (string, error) {
	return "", nil
}

func (m *machine) ExtractImage(_ context.Context, _ hostprocess.Image, _, to string) error {
	return os.Mkdir(to, 0o755)
}
