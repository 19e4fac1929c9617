// This file looks up the names of versions for a command, and puts them into messages that a daemon has worded.

package versionname

import (
	"context"
	"errors"
	"net/http"
	"path"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

const (
	listedReleases = 50              // how many of a project's newest releases one request reads
	lookupTimeout  = 3 * time.Second // how long a command's output may wait for one request
	lookupPause    = time.Minute     // how long a Namer makes no request after one has failed
)

// Namer finds the names of versions in a fleet, and remembers them. A name is never worth an error, so a version stays
// bare if its release cannot be read. A nil Namer leaves all versions bare. It is safe for concurrent use.
type Namer struct {
	connect func(context.Context) (*client.Client, error)

	mu       sync.Mutex
	known    map[releaseKey]release.Release // the zero value if the release does not exist
	listed   map[string]bool                // the projects whose newest releases have been read
	failedAt time.Time
}

type releaseKey struct{ project, version string }

// NewNamer returns a Namer that calls connect when it needs the fleet.
func NewNamer(connect func(context.Context) (*client.Client, error)) *Namer {
	return &Namer{connect: connect, known: map[releaseKey]release.Release{}, listed: map[string]bool{}}
}

// Remember saves the request for a release that the caller has already.
func (n *Namer) Remember(r release.Release) {
	if n == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.known[releaseKey{r.Project, r.Version}] = r
}

// Name returns the name of a version of an environment's project.
func (n *Namer) Name(environment, version string) Name { return Of(version, n.Finder(environment)) }

// Finder returns a function that finds the releases of an environment's project, as [Of] needs it.
func (n *Namer) Finder(environment string) func(version string) release.Release {
	return func(version string) release.Release {
		if n == nil {
			return release.Release{}
		}
		return n.find(releaseKey{path.Dir(environment), version})
	}
}

func (n *Namer) find(key releaseKey) release.Release {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r, known := n.known[key]; known || time.Since(n.failedAt) < lookupPause {
		return r
	}
	if err := n.read(key); err != nil {
		n.failedAt = time.Now()
	}
	return n.known[key]
}

// read begins with the list of the newest releases, which has most versions that a command shows, and no files.
func (n *Namer) read(key releaseKey) error {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	api, err := n.connect(ctx)
	if err != nil {
		return err
	}
	if !n.listed[key.project] {
		list, err := api.Releases(ctx, key.project, client.Page{Limit: listedReleases})
		if err != nil {
			return err
		}
		n.listed[key.project] = true
		for _, r := range list.Releases {
			n.known[releaseKey{key.project, r.Version}] = r
		}
		if _, known := n.known[key]; known {
			return nil
		}
	}
	r, err := api.Release(ctx, key.project, key.version)
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Status == http.StatusNotFound {
		err = nil
	}
	if err == nil {
		n.known[key] = r
	}
	return err
}

// Prose is like [InProse] for the versions of an environment's project.
func (n *Namer) Prose(environment, text string) string { return InProse(text, n.Finder(environment)) }

// commandOrWord matches an advised command up to the end of its clause, a flag with its value, or else one word.
var commandOrWord = regexp.MustCompile(`forgeyard [^;\n]*|--\S+ \S+|[\w/@=-]+(?:[.:][\w/@=-]+)*`)

// InProse names each version where a message first mentions it. Commands stay as they are, so that they still work.
// See [Of] for find.
func InProse(text string, find func(version string) release.Release) string {
	mentioned := map[string]bool{}
	return commandOrWord.ReplaceAllStringFunc(text, func(word string) string {
		if mentioned[word] || strings.Contains(text, "("+word+")") {
			return word
		}
		mentioned[word] = true
		return Of(word, find).String()
	})
}
