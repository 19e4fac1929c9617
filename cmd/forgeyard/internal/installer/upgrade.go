// Upgrading: a new binary for every daemon, agent, link and keeper, one at a time.

package installer

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Upgrade skips the processes that already run the image. If a host does not become ready with the image, it returns to its
// previous image and the upgrade stops. Keepers and proxies are upgraded last, without interrupting any service.
func (in Installer) Upgrade(ctx context.Context, hosts []string, image []byte) error {
	unlock, err := in.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	p, err := in.Plan(ctx, hosts, true)
	if err != nil {
		return err
	}
	if err := p.refusal(); err != nil {
		return err
	}
	digest, switched := setup.Digest(image), map[string]bool{}
	for _, h := range p.Hosts {
		if h.New || !in.owns(h.Host, h.state) {
			return errBlocked.Because("this folder has installed nothing on %s; no machine was changed", h.Host).
				Hinted("install it first: forgeyard fleet apply")
		}
	}
	for _, h := range p.Hosts {
		if slices.Contains(h.Notes, skippedRenewal) {
			in.Note("%s: %s", h.Host, skippedRenewal)
		}
	}
	if err := in.renewDue(ctx, p); err != nil {
		return err
	}
	for _, r := range setup.Roles() {
		unit := r.Units()[len(r.Units())-1]
		for _, h := range in.inOrder(ctx, p, r) {
			if h.Image == digest && h.state.is("running", unit) && !h.state.is("other-image", unit) {
				continue
			}
			// Only the first role of a host changes the link to the binary, and may change it back. When the second role is
			// upgraded, the daemon has already shown that the image works.
			moves := h.Image != digest && !switched[h.Host]
			switched[h.Host] = true
			if err := in.upgradeOne(ctx, h, r, image, moves); err != nil {
				return err
			}
		}
	}
	if in.liveImage(p) != "" { // a daemon was among the hosts
		if err := in.HostFiles().SetImage(image); err != nil {
			return err
		}
	}
	for _, h := range in.inOrder(ctx, p, setup.DeployHost) {
		if err := in.upgradeKeeper(ctx, h); err != nil {
			return err
		}
	}
	return nil
}

func (in Installer) upgradeOne(ctx context.Context, h HostPlan, r setup.Role, image []byte, moves bool) (err error) {
	if !moves {
		return in.restart(ctx, h.Host, r)
	}
	digest := setup.Digest(image)
	in.Note("%s: copying the binary", h.Host)
	if _, err := in.change(ctx, h.Host, "stage", bytes.NewReader(image), digest); err != nil {
		return err
	}
	// An agent also stays drained while it is rolled back.
	before, undrain, err := in.spare(ctx, h.Host, r)
	defer func() { err = errors.Join(err, undrain()) }()
	if err != nil {
		return err
	}
	if _, err := in.change(context.WithoutCancel(ctx), h.Host, "switch", nil, digest); err != nil {
		return err
	}
	failure := in.restartNow(ctx, h.Host, r, before)
	if failure == nil {
		return nil
	}
	// Roll back after Ctrl-C too, because nobody would be watching an image that is not known to work.
	ctx = context.WithoutCancel(ctx)
	in.Note("%s: going back to the previous binary", h.Host)
	_, err = in.change(ctx, h.Host, "switch", nil, "previous")
	if err == nil {
		err = in.restartNow(ctx, h.Host, r, process{})
	}
	switch {
	case err != nil:
		return errHost.Because("%v; the previous binary has not come back either: %v", failure, err)
	case errors.Is(failure, context.Canceled):
		return failure
	}
	return errHost.Because("the new binary did not get ready on %s, which runs the previous one again", h.Host).
		Hinted("the lines above say why; machines that were upgraded before this one keep the new binary")
}
