// This file validates a job's container image and caches.

package model

import (
	"fmt"
	"io/fs"
	"regexp"
	"strings"
)

// These are the limits of a job's caches and image.
const (
	MaxCaches = 16
	MaxImage  = 512 // the maximum length of an image name, in bytes
)

// imageReference matches an image reference loosely, and leaves exact validation to the container runtime. A match
// cannot be mistaken for a command-line option.
var imageReference = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._/:@+-]*$`)

// localTransport matches image name prefixes, such as "dir:", that make Podman read the image from the agent's machine instead of a registry.
var localTransport = regexp.MustCompile(`^(dir|oci|oci-archive|docker-archive|docker-daemon|containers-storage|ostree|sif|tarball|atomic):`)

// ValidImage reports whether s may name a container image.
func ValidImage(s string) bool {
	return len(s) <= MaxImage && imageReference.MatchString(s) && !localTransport.MatchString(s)
}

func (j JobSpec) validateEnvironment() error {
	if j.Image != "" && !ValidImage(j.Image) {
		return fmt.Errorf("image: %.140q is not a valid image reference; write it like golang:1.27", j.Image)
	}
	if len(j.Cache) > MaxCaches {
		return fmt.Errorf("cache: %d entries; the limit is %d", len(j.Cache), MaxCaches)
	}
	for i, dir := range j.Cache {
		below := strings.TrimPrefix(dir, "~/")
		if len(dir) > MaxOutputPath || !fs.ValidPath(below) || below == "." || strings.HasPrefix(below, "~") ||
			strings.ContainsFunc(dir, isUnprintable) || strings.ContainsAny(dir, `\$*?`) {
			return fmt.Errorf("cache[%d]: %.140q is not a directory below the working directory or HOME, such as node_modules or ~/.cache/go-build", i, dir)
		}
		for _, other := range j.Cache[:i] {
			if strings.HasPrefix(dir+"/", other+"/") || strings.HasPrefix(other, dir+"/") {
				return fmt.Errorf("cache[%d]: %q and %q overlap; keep the outer one", i, other, dir)
			}
		}
	}
	return nil
}

// cleanCache normalizes a cache's path as cleanPath does. The path may also begin with $HOME.
func cleanCache(dir string) string {
	for _, home := range []string{"$HOME/", "${HOME}/"} {
		if below, ok := strings.CutPrefix(dir, home); ok {
			dir = "~/" + below
		}
	}
	return cleanPath(dir)
}
