// This file asks the environment's hosts about a registry's image: the digest of its tag, and the platform to pull.

package ship

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// lookupPatience is how long a lookup waits while no host answers. Hosts reconnect sooner after the loss of a daemon.
const lookupPatience = 30 * time.Second

// isTag reports whether the name of a registry's image lacks a digest.
func isTag(image string) bool { return image != "" && !strings.Contains(image, "@") }

// pinTag adds a digest to the image of the files, if a registry's tag names it. The digest is that of the kept image,
// or else the tag's current one.
func pinTag(ctx context.Context, f fleet, p plan, files *releasefiles.Shipment) error {
	image := files.Pulled
	if !isTag(image) {
		return nil
	}
	unpinned := cmp.Or(p.Version, files.Version())
	if kept := p.Sources.Keep; kept != nil {
		isLiveRelease := kept.Release.Version == unpinned && files.Matches(kept.Release)
		if _, digest, known := strings.Cut(kept.Image, "@"); known && !isLiveRelease {
			return files.Pin(digest)
		}
		return nil
	}
	lookup := model.ImageLookupRequest{ID: rand.Text(), Image: image, Hosts: p.hostLabels(), Version: unpinned}
	found, err := lookUp(ctx, f, lookup)
	if err != nil {
		return err
	}
	if found.State != model.LookupResolved {
		return allowUnpinned(f, p.Request, image, found)
	}
	f.Out.Progress("%s is now %s", image, found.Digest)

	// A release that 0.10.0 has stored names only the tag. It is reused unless the tag has moved, so that repeating a
	// command neither restarts the service nor brings back an image that was rolled back.
	namedButUnbound := found.Bound == "" && p.Version != ""
	if found.Bound == found.Digest || namedButUnbound {
		existing, err := f.findRelease(ctx, unpinned)
		if err != nil && !shell.RefusedAs(err, access.ErrNotFound) {
			return err
		}
		if err == nil && files.Matches(existing) {
			return nil
		}
	}
	return files.Pin(found.Digest)
}

// lookUp waits until a host has resolved the tag, or until it is clear that none will.
func lookUp(ctx context.Context, f fleet, in model.ImageLookupRequest) (found model.ImageLookup, err error) {
	var silentSince time.Time
	err = f.poll(ctx, func() (done bool, status string, err error) {
		found, err = shell.Call2(ctx, f.API, (*client.Client).LookUpImage, f.environment, in)
		switch {
		case err != nil:
			return false, "", err
		case found.State == model.LookupPulling:
			silentSince = time.Time{}
			return false, found.Host + " is pulling " + in.Image, nil
		case found.State == model.LookupNoHost:
			silentSince = cmp.Or(silentSince, time.Now())
			return time.Since(silentSince) > lookupPatience, "waiting for a host: " + found.Reason, nil
		}
		return true, "", nil
	})
	return found, err
}

// allowUnpinned returns an error unless the release may name only a tag, which its first rollout then resolves.
func allowUnpinned(f fleet, request Request, image string, found model.ImageLookup) error {
	switch {
	case !request.NoDeploy:
		return model.ErrImageLookup.
			Because("no host of %s can resolve %s, so nothing was changed: %s", f.environment, image, found.Reason).
			Hinted("see: forgeyard host list")
	case request.Version == "" && strings.HasSuffix(image, ":latest"):
		return shell.Usagef("use a tag for each build or a digest, or give each build a --version",
			"no host can resolve %s, and the name does not change with its image, so no version can be derived from it",
			image)
	}
	f.Out.Note("warning: if the tag of %s has moved since it was last shipped, give a new --version; "+
		"no host has resolved it: %s",
		image, found.Reason)
	return nil
}

// hostPlatform returns the platform of the hosts with the labels, or "" if none reports one.
func hostPlatform(ctx context.Context, f fleet, labels []string) (string, error) {
	hosts, err := retrying(ctx, f, f.readHosts)
	if err != nil {
		return "", err
	}
	platforms := platformsOf(hosts, labels)
	if len(platforms) <= 1 {
		return cmp.Or(platforms...), nil
	}
	// A service with a home runs only there.
	if e, err := retrying(ctx, f, f.readEnvironment); err == nil && e.Data != nil {
		if i := slices.IndexFunc(hosts, func(h model.Host) bool { return h.Name == e.Data.Home }); i >= 0 {
			return hosts[i].Platform(), nil
		}
	}
	return "", shell.Usagef(
		"leave out --pull, so that each host pulls its own variant, or ship an OCI layout that has all of them",
		"--pull fetches one platform, but the hosts of %s need %s; nothing was changed",
		f.environment, strings.Join(platforms, " and "))
}

// platformsOf returns the distinct platforms that the hosts with the labels have reported. Nil labels select all hosts.
func platformsOf(hosts []model.Host, labels []string) (platforms []string) {
	for _, h := range hosts {
		selected := labels == nil || h.Carries(labels)
		if p := h.Platform(); selected && p != "" && !slices.Contains(platforms, p) {
			platforms = append(platforms, p)
		}
	}
	return platforms
}
