// This file is the step that uploads the files which the fleet lacks, and creates the release.

package ship

import (
	"cmp"
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Release is the stored release of a shipment, with what the later steps must know about its making.
type Release struct {
	release.Release

	usesHealthcheck bool   // whether its health.command comes from the image's HEALTHCHECK
	keepsImageOf    string // the version whose image was reused, or ""
}

// createRelease returns the release of the plan's files, and creates it unless it exists.
func createRelease(ctx context.Context, f fleet, p plan) (Release, error) {
	stored, err := readShipmentPlan(ctx, f, p.Request, followedChannel(p.settings))
	if err != nil {
		return Release{}, err
	}
	if p.KeepImage {
		if p.Sources.Keep, err = liveImage(ctx, f, stored.Live); err != nil {
			return Release{}, err
		}
	}
	if p.Sources.Pull {
		if p.Sources.Platform, err = hostPlatform(ctx, f, p.hostLabels()); err != nil {
			return Release{}, err
		}
	}
	r, err := gatherAndStore(ctx, f, p, stored)
	// A file that was skipped as stored may be missing after all. The artifact store may have lost it, or the release
	// that contained it may just have been deleted.
	if shell.RefusedAs(err, release.ErrFiles) && len(stored.Files) > 0 {
		f.Out.Progress("uploading all files after: %v", err)
		stored.Files, stored.Layers = nil, nil
		return gatherAndStore(ctx, f, p, stored)
	}
	return r, err
}

// readShipmentPlan asks the fleet what it has already, and what the caller may do. It fails if the request's commit
// must not be deployed.
func readShipmentPlan(ctx context.Context, f fleet, request Request, channel string) (release.ShipmentPlan, error) {
	var commit string
	if request.Commit != nil && !request.NoDeploy {
		commit = request.Commit.ID
	}
	stored, err := retrying(ctx, f, func(ctx context.Context) (release.ShipmentPlan, error) {
		return shell.Call3(ctx, f.API, (*client.Client).PlanShipment, f.environment, channel, commit)
	})
	if err != nil {
		return stored, err
	}
	return stored, stored.CheckCommit(request.Commit, f.environment)
}

// gatherAndStore reads the release's files on this machine, derives its version, and stores it unless it exists.
func gatherAndStore(ctx context.Context, f fleet, p plan, stored release.ShipmentPlan) (Release, error) {
	uploader := &releasefiles.Uploader{Plan: stored, Meter: &releasefiles.Meter{Out: f.Uploads}}
	files := &releasefiles.Shipment{To: uploader}
	defer files.Close()

	// The obstacle matters only if the release must be uploaded. If it exists, ship just waits for its rollout.
	obstacle := uploadObstacle(ctx, f, p, stored)
	if obstacle == nil {
		uploader.Client, obstacle = f.API.Client(ctx)
	}
	err := gather(ctx, f, p, files)
	if shell.RefusedAs(err, access.ErrDenied) && obstacle != nil {
		return Release{}, obstacle // It names all the permissions that are missing.
	}
	if err != nil {
		return Release{}, err
	}

	r := Release{usesHealthcheck: files.UsesHealthcheck}
	version := cmp.Or(p.Version, files.Version())
	if p.isPreview {
		version += model.PreviewSuffix
	}
	if kept := p.Sources.Keep; kept != nil && !p.NoDeploy {
		r.keepsImageOf = kept.Release.Version
		if err := checkStillLive(ctx, f, r.keepsImageOf, version); err != nil {
			return r, err
		}
	}
	r.Release, err = reuseRelease(ctx, f, p, files, version)
	if !shell.RefusedAs(err, access.ErrNotFound) {
		return r, err
	}
	if obstacle != nil {
		return r, obstacle
	}
	// The live image may have the same tag as one that was taken back. Only the digest tells them apart.
	if err := checkImpliedImage(p.Request, files.Implied, stored); err != nil {
		return r, err
	}
	r.Release, err = upload(ctx, f, files, version, p.Commit)
	// A concurrent CI job may have uploaded the same image with another compression.
	if shell.RefusedAs(err, release.ErrExists) {
		r.Release, err = reuseRelease(ctx, f, p, files, version)
	}
	return r, err
}

// uploadObstacle returns why a new release could not be created or deployed, or nil.
func uploadObstacle(ctx context.Context, f fleet, p plan, stored release.ShipmentPlan) error {
	if err := checkPermissions(p, stored); err != nil || p.NoDeploy {
		return err
	}
	if stored.Maintenance != "" {
		return access.ErrMaintenance.
			Because("nothing was uploaded, because the cluster is in maintenance (%s)", stored.Maintenance)
	}
	channel := followedChannel(p.settings)
	if channel == "" {
		return nil
	}
	return f.retry(ctx, func() error {
		_, err := readChannel(ctx, f, channel)
		return err
	})
}

// gather fills in the files of the release, and binds a registry's tag to its digest.
func gather(ctx context.Context, f fleet, p plan, files *releasefiles.Shipment) error {
	if err := files.Gather(ctx, f.Uploads, p.Sources, p.settings); err != nil {
		return err
	}
	if err := checkImpliedImage(p.Request, files.Implied, files.To.Plan); err != nil {
		return err
	}
	if p.Sources.Generate {
		f.Out.Progress("there is no service.yaml, so the image's own command runs")
	}
	for _, note := range files.Notes {
		f.Out.Progress("%s", note)
	}
	if p.isPreview && isTag(files.Pulled) {
		return shell.Usagef("name the image with its digest, or add --pull",
			"a preview cannot look up a registry's tag")
	}
	return pinTag(ctx, f, p, files)
}

// reuseRelease returns the stored release of a version. It fails if that has other content than the files.
func reuseRelease(
	ctx context.Context, f fleet, p plan, files *releasefiles.Shipment, version string,
) (release.Release, error) {
	const chooseAnother = "a release never changes; choose a new --version, or leave the flag out"
	r, err := f.findRelease(ctx, version)
	switch {
	case err != nil:
		return r, err
	case files.Matches(r):
	case isTag(files.Pulled) && !p.KeepImage:
		return r, release.ErrExists.
			Because("release %s %s exists with other files, or the tag of %s has moved since",
				f.project(), version, files.Pulled).
			Hinted("%s. To deploy the existing release:\n  forgeyard env deploy %s %s --wait-for-watch",
				chooseAnother, f.environment, version)
	default:
		return r, release.ErrExists.Because("release %s %s exists with other files", f.project(), version).
			Hinted(chooseAnother)
	}
	// The release must have reached PostgreSQL's standby. The request for a rollout waits for that. If none follows,
	// reading the shipment's plan does.
	if p.NoDeploy {
		if _, err := readShipmentPlan(ctx, f, p.Request, followedChannel(p.settings)); err != nil {
			return r, err
		}
	}
	f.Out.Names.Remember(r)
	f.Out.Progress("release %s %s exists already", f.project(), f.name(version))
	return r, nil
}

// upload sends the files that the fleet lacks, and creates the release. The commit may be nil.
func upload(
	ctx context.Context, f fleet, files *releasefiles.Shipment, version string, commit *release.Commit,
) (r release.Release, err error) {
	if err := files.Pack(ctx); err != nil {
		return r, err
	}
	to := files.To
	if err := f.retry(ctx, func() error { return to.Upload(ctx, files.Files) }); err != nil {
		return r, err
	}
	in := release.CreateRequest{Project: f.project(), Version: version, Files: releasefiles.Entries(files.Files)}
	describeCommit(ctx, commit)
	in.Commit = commit
	in.Image = files.ImageFolder
	in.ImageName = files.ImageName
	var size int64
	for _, file := range in.Files {
		size += file.Size
	}
	title := cmp.Or(in.Commit, &release.Commit{}).Title
	f.Out.Names.Remember(release.Release{Project: in.Project, Version: version, Title: title, ImageName: in.ImageName})
	f.Out.Progress("release %s %s has %s; uploaded %s",
		in.Project, f.name(version), shell.BytesText(size), shell.BytesText(to.Meter.Sent()))

	// A retry is safe, because creating a release again with the same files succeeds.
	err = f.retry(ctx, func() error {
		// The daemon reads new layers to verify them, which takes extra time.
		ctx, cancel := context.WithTimeout(ctx, time.Minute+access.StoreTime(size))
		defer cancel()
		return to.Meter.Awaiting("the daemon to check the release's files in the artifact store", func() (err error) {
			r, err = to.Client.CreateRelease(ctx, in)
			return err
		})
	})
	return r, err
}
