// This file handles a shipment that names no image. It keeps the live one, or takes the one of service.yaml, and
// neither may bring back an old image by accident.

package ship

import (
	"cmp"
	"context"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// OutdatedImageError refuses the image of service.yaml. The command adds the commands that the user may have meant.
type OutdatedImageError struct {
	Image releasefiles.ImpliedImage
	Fault string // what is wrong with the image, such as "was taken back as version 7"
}

func (e *OutdatedImageError) Error() string { return e.Image.Source + " " + e.Fault }

// checkImpliedImage refuses the image of service.yaml if it is older than the live one, or was taken back.
// The image is nil if the request names one.
func checkImpliedImage(request Request, image *releasefiles.ImpliedImage, stored release.ShipmentPlan) error {
	if image == nil || request.NoDeploy {
		return nil
	}
	if live := image.ReplacedBy(stored.Images); live != "" {
		return &OutdatedImageError{*image, "is older than the image of version " + live}
	}
	if withdrawn := image.WithdrawnAs(stored); withdrawn != "" {
		return &OutdatedImageError{*image, "was taken back as version " + withdrawn}
	}
	return nil
}

// NoLiveRelease returns the error for a request that needs the live release of an environment which has none.
func NoLiveRelease(environment string) error {
	return model.ErrState.Because("%s has no live release", environment).
		Hinted("see: forgeyard env status %s", environment)
}

// liveImage returns the image of the live release.
func liveImage(ctx context.Context, f fleet, live *release.LiveService) (*releasefiles.KeptImage, error) {
	if live == nil {
		return nil, NoLiveRelease(f.environment)
	}
	if live.Image == "" {
		return nil, shell.Usagef("name its files with --file instead",
			"--keep-image: version %s of %s has no image", live.Version, f.environment)
	}
	kept := &releasefiles.KeptImage{Image: live.Image, Pulled: live.Pulled}
	err := f.retry(ctx, func() (err error) {
		kept.Release, err = f.readRelease(ctx, live.Version)
		if err != nil || !live.Pulled {
			return err
		}
		// The digest comes from the receipt, because the registry's tag may point to another image by now.
		r, err := f.readRollout(ctx, live.Rollout)
		if r.Receipt != nil {
			kept.Image = cmp.Or(r.Receipt.Image, live.Image)
		}
		return err
	})
	return kept, err
}

// checkStillLive fails if another version is replacing the one whose image is kept, because shipping would then bring
// the old image back. It also checks the hosts' reports, because a restored database may have lost the newer version.
// It runs before anything is changed. The daemon checks again when it stores the request.
func checkStillLive(ctx context.Context, f fleet, kept, shipped string) error {
	e, err := retrying(ctx, f, f.readEnvironment)
	if err != nil {
		return err
	}
	for _, h := range e.Hosts {
		runsAnother := h.Version != kept && h.Version != shipped
		if h.Holds && runsAnother {
			return model.ErrState.
				Because("%s runs %s, which the database lacks a record of, so --keep-image would go back to the "+
					"image of %s; nothing was changed", h.Name, cmp.Or(h.Version, "nothing"), kept).
				Hinted("name the image that is to run with --image instead of --keep-image")
		}
	}
	next := e.Live
	if isChanging(e) {
		next = e.Latest
	}
	if next == nil {
		return nil
	}
	return model.Shipment{Environment: f.environment, KeepsImageOf: kept}.CheckKeptImage(next.Version, shipped)
}

// isChanging reports whether an environment's latest rollout is still in progress.
func isChanging(e model.Environment) bool { return e.Latest != nil && !e.Latest.State.Final() }
