// This file loads and removes container images. Each revision adds its own tag to its image, so the
// container runtime keeps the image while any revision needs it.

package machine

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const (
	ownImages    = "localhost/forgeyard-"
	layoutRecord = "layout.json" // layoutRecord is the name of the file that records an image loaded from the application's release.
)

func recordOf(i process.Image) string {
	_, digest, _ := strings.Cut(i.Digest, ":")
	return filepath.Join(i.Records, filepath.Base(cmp.Or(digest, "layout"))+".json")
}

// ownName returns the tag that the keeper gives a recorded container image. The tag keeps the container runtime from removing the image.
func ownName(record string) string {
	return fmt.Sprintf("%s%.12x", ownImages, sha256.Sum256([]byte(record)))
}

func readRecord(record string) (facts container.Image, err error) {
	text, err := os.ReadFile(record)
	if err == nil {
		err = json.Unmarshal(text, &facts)
	}
	return facts, err
}

// ImageVariables implements workspace.Machine.
func (m *Machine) ImageVariables(i process.Image) map[string]string {
	facts, _ := readRecord(recordOf(i)) // No server runs without that record.
	variables := map[string]string{}
	for _, entry := range facts.Config.Env {
		name, value, _ := strings.Cut(entry, "=")
		variables[name] = value
	}
	return variables
}

// neighbours returns the images of the environment's other revisions. It reads their records from the sibling folders of the given folder.
func neighbours(records string) (images []container.Image) {
	others, _ := os.ReadDir(filepath.Dir(records)) // The error is ignored, because the folder may not exist yet for the first revision.
	for _, other := range others {
		if image, err := readRecord(filepath.Join(filepath.Dir(records), other.Name(), layoutRecord)); err == nil {
			images = append(images, image)
		}
	}
	return images
}

// LoadImage implements revisions.Machine.
func (m *Machine) LoadImage(ctx context.Context, i process.Image) (digest string, err error) {
	r, err := m.containers.runtime()
	if err == nil {
		_, err = m.containers.launchers.Prepare(m.dir)
	}
	if err != nil {
		return "", fmt.Errorf("image: %w", err)
	}
	if _, err := readRecord(recordOf(i)); err == nil {
		if _, err := r.Inspect(ctx, ownName(recordOf(i))); err == nil {
			return i.Digest, nil
		}
	}
	var facts container.Image
	if i.Layout != "" {
		facts, err = r.Load(ctx, i.Layout, ownName(recordOf(i)), neighbours(i.Records))
	} else if facts, i.Digest, err = r.Pull(ctx, i.Name, i.Digest); err != nil {
		err = fmt.Errorf("%w; if the registry needs a login that this host lacks, pull the image with your own login: forgeyard ship --pull", err)
	}
	if name := ownName(recordOf(i)); err == nil && !slices.Contains(facts.RepoTags, name+":latest") {
		unlock := container.LockNames(ctx)
		err = r.Tag(ctx, facts.ID, name)
		unlock()
	}
	if err != nil {
		return "", fmt.Errorf("image: %w", err)
	}
	text, _ := json.Marshal(facts) // Encoding strings cannot fail.
	return i.Digest, errors.Join(os.MkdirAll(i.Records, 0o700), atomicfile.Write(recordOf(i), text, 0o600))
}

// RemoveImages implements revisions.Machine.
func (m *Machine) RemoveImages(ctx context.Context, records string) error {
	r, err := m.containers.runtime()
	entries, unread := os.ReadDir(records)
	if err = errors.Join(err, unread); err != nil {
		return err
	}
	defer container.LockNames(ctx)()
	for _, entry := range entries {
		name := ownName(filepath.Join(records, entry.Name()))
		facts, err := r.Inspect(ctx, name)
		if err != nil {
			continue // somebody else has removed the image
		}
		if err := r.RemoveImage(ctx, name); err != nil {
			return err
		}
		// Remove the image itself if no other revision uses it. The tag under which it was pulled from a registry does not count as a use.
		left, err := r.Inspect(ctx, facts.ID)
		pulled := entry.Name() != layoutRecord
		if err == nil && !slices.ContainsFunc(left.RepoTags, func(tag string) bool { return !pulled || strings.HasPrefix(tag, ownImages) }) {
			_ = r.RemoveImage(ctx, facts.ID) // The error is ignored, because the image should stay if something else uses it.
		}
	}
	return os.RemoveAll(records)
}
