// This file asks the environment's hosts what forgeyard ship must know about a registry's image: the digest of its tag, and the platform to pull.

package servicecmd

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
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// lookupPatience is how long a lookup waits while no host answers. It is long enough for hosts to reconnect after the loss of a daemon.
const lookupPatience = 30 * time.Second

// isTag reports whether the name of a registry's image lacks a digest.
func isTag(image string) bool { return image != "" && !strings.Contains(image, "@") }

// labels returns the labels that the environment's hosts have now. It returns nil if all hosts are about to get a new label.
func (t target) labels() []string {
	if len(t.unlabelled) > 0 {
		return nil
	}
	return t.Hosts
}

// pinTag adds a digest to the shipment's image, if that is named by a registry's tag. The digest is the kept image's, or else the tag's current one.
func (s *shipper) pinTag(ctx context.Context, shipment *releasefiles.Shipment, kept *releasefiles.KeptImage, to target) error {
	image := shipment.Pulled
	if !isTag(image) {
		return nil
	}
	unpinned := cmp.Or(s.givenVersion, shipment.Version())
	if kept != nil {
		isLiveRelease := kept.Release.Version == unpinned && shipment.Matches(kept.Release)
		if _, digest, known := strings.Cut(kept.Image, "@"); known && !isLiveRelease {
			return shipment.Pin(digest)
		}
		return nil
	}
	found, err := s.lookUp(ctx, model.ImageLookupRequest{ID: rand.Text(), Image: image, Hosts: to.labels(), Version: unpinned})
	if err != nil {
		return err
	}
	if found.State != model.LookupResolved {
		return s.allowUnpinned(image, found)
	}
	s.progress("%s is now %s", image, found.Digest)
	// A release of Forgeyard 0.10.0 names only the tag. Reuse it unless the tag has moved, so that
	// repeating a command neither restarts the service nor brings back an image that was rolled back.
	if found.Bound == found.Digest || found.Bound == "" && s.givenVersion != "" {
		var existing release.Release
		err := s.persist(ctx, func() (err error) {
			existing, err = shell.Call2(ctx, s.App, (*client.Client).Release, s.project, unpinned)
			return err
		})
		if err != nil && !refusedAs(err, access.ErrNotFound) {
			return err
		}
		if err == nil && shipment.Matches(existing) {
			return nil
		}
	}
	return shipment.Pin(found.Digest)
}

// lookUp waits until a host has resolved the tag, or until it is clear that none will.
func (s *shipper) lookUp(ctx context.Context, in model.ImageLookupRequest) (found model.ImageLookup, err error) {
	var silentSince time.Time
	err = s.poll(ctx, s.environment, func() (done bool, status string, err error) {
		found, err = shell.Call2(ctx, s.App, (*client.Client).LookUpImage, s.environment, in)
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
	if refusedAs(err, access.ErrNotFound) { // A daemon of Forgeyard 0.10.0 lacks the route.
		return model.ImageLookup{State: model.LookupUnsupported}, nil
	}
	return found, err
}

// allowUnpinned returns an error unless the release may name only a tag, which its first rollout then resolves.
func (s *shipper) allowUnpinned(image string, found model.ImageLookup) error {
	switch {
	case found.State == model.LookupNoHost && !s.noDeploy:
		return model.ErrImageLookup.Because("no host of %s can resolve %s, so nothing was changed: %s", s.environment, image, found.Reason).
			Hinted("see: forgeyard host list")
	case s.givenVersion == "" && strings.HasSuffix(image, ":latest"):
		return shell.Usagef("use a tag for each build or a digest, or give each build a --version",
			"no host can resolve %s, and the name does not change with its image, so no version can be derived from it", image)
	}
	s.Note("warning: if the tag of %s has moved since it was last shipped, give a new --version; no host has resolved it: %s",
		image, cmp.Or(found.Reason, "that needs feature version 11 and upgraded keepers"))
	return nil
}

// hostPlatform returns the platform of the environment's hosts, or "" if none reports one.
func (s *shipper) hostPlatform(ctx context.Context, to target) (string, error) {
	var list model.HostList
	err := s.persist(ctx, func() (err error) { list, err = shell.Call(ctx, s.App, (*client.Client).Hosts); return err })
	if err != nil {
		return "", err
	}
	platforms := platformsOf(list.Hosts, to.labels())
	if len(platforms) <= 1 {
		return cmp.Or(platforms...), nil
	}
	if e, err := s.readEnvironment(ctx); err == nil && e.Data != nil { // A service with a home runs only there.
		if i := slices.IndexFunc(list.Hosts, func(h model.Host) bool { return h.Name == e.Data.Home }); i >= 0 {
			return list.Hosts[i].Platform(), nil
		}
	}
	return "", shell.Usagef("leave out --pull, so that each host pulls its own variant, or ship an OCI layout that has all of them",
		"--pull fetches one platform, but the hosts of %s need %s; nothing was changed", s.environment, strings.Join(platforms, " and "))
}

// platformsOf returns the distinct platforms that the hosts with the labels have reported.
func platformsOf(hosts []model.Host, labels []string) (platforms []string) {
	for _, h := range hosts {
		if p := h.Platform(); p != "" && (labels == nil || h.Carries(labels)) && !slices.Contains(platforms, p) {
			platforms = append(platforms, p)
		}
	}
	return platforms
}
