// This file uploads the files that the fleet lacks, and creates the release for forgeyard ship.

package servicecmd

import (
	"cmp"
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

// readPlan asks the fleet which of the release's files it already has. It fails if the commit must not be deployed.
func (s *shipper) readPlan(ctx context.Context) (plan release.ShipmentPlan, err error) {
	commit := ""
	if s.commit != nil && !s.noDeploy {
		commit = s.commit.ID
	}
	err = s.persist(ctx, func() (err error) {
		plan, err = shell.Call3(ctx, s.App, (*client.Client).PlanShipment, s.environment, s.channel, commit)
		return err
	})
	if refusedAs(err, access.ErrNotFound) { // a daemon before 0.7.0 lacks the route
		return release.ShipmentPlan{}, nil
	}
	if err != nil {
		return plan, err
	}
	s.daemonChecks = plan.Checked
	return plan, plan.CheckCommit(s.commit, s.environment)
}

// release returns the release for the given files, and creates it if it does not exist. It also sets the shipper's version.
func (s *shipper) release(ctx context.Context, sources releasefiles.Sources, settings target) (release.Release, error) {
	plan, err := s.readPlan(ctx)
	if err != nil {
		return release.Release{}, err
	}
	if s.commit != nil && !plan.Detailed {
		s.progress("warning: the commit is not recorded until the fleet has feature version 7, so a repeated job can undo a rollback")
	}
	if s.keepImage {
		if sources.Keep, err = s.liveImage(ctx, plan.Live); err != nil {
			return release.Release{}, err
		}
	}
	if sources.Pull {
		if sources.Platform, err = s.hostPlatform(ctx, settings); err != nil {
			return release.Release{}, err
		}
	}
	r, err := s.releaseWith(ctx, plan, sources, settings)
	// Retry with a full upload if a file that was skipped as already stored turns out to be missing. The
	// artifact store may have lost it, or the release that contained it may just have been deleted.
	if refusedAs(err, release.ErrFiles) && len(plan.Files) > 0 {
		s.progress("uploading all files after: %v", err)
		plan.Files, plan.Layers = nil, nil
		return s.releaseWith(ctx, plan, sources, settings)
	}
	return r, err
}

func (s *shipper) releaseWith(ctx context.Context, plan release.ShipmentPlan, from releasefiles.Sources, to target) (r release.Release, err error) {
	shipment := releasefiles.Shipment{To: &releasefiles.Uploader{Plan: plan, Meter: &releasefiles.Meter{App: s.App}}}
	defer shipment.Close()
	// This error matters only if the release must be uploaded. If it already exists, the command just waits for its rollout.
	obstacle := s.uploadObstacle(ctx, plan)
	if obstacle == nil {
		shipment.To.Client, obstacle = s.Client(ctx)
	}
	if err := shipment.Gather(ctx, s.App, from, to.Settings); err != nil {
		return r, err
	}
	if err := s.checkImplied(shipment.Implied, plan, from); err != nil {
		return r, err
	}
	if from.Generate {
		s.progress("there is no service.yaml, so the image's own command runs")
	}
	for _, note := range shipment.Notes {
		s.progress("%s", note)
	}
	s.usesHealthcheck = shipment.UsesHealthcheck
	if err := s.pinTag(ctx, &shipment, from.Keep, to); refusedAs(err, access.ErrDenied) && obstacle != nil {
		return r, obstacle // It names all the permissions that are missing.
	} else if err != nil {
		return r, err
	}
	s.version = cmp.Or(s.givenVersion, shipment.Version())
	if from.Keep != nil && !s.noDeploy {
		if err := s.checkStillLive(ctx, from.Keep.Release.Version); err != nil {
			return r, err
		}
	}
	if r, err = s.existingRelease(ctx, &shipment); !refusedAs(err, access.ErrNotFound) {
		return r, err
	}
	if obstacle != nil {
		return r, obstacle
	}
	// The live image may have the same tag as one that was taken back. Only the digest tells them apart.
	if err := s.checkImplied(shipment.Implied, plan, from); err != nil {
		return r, err
	}
	// If the version already exists, check whether it can be reused. A concurrent CI job may have uploaded the same image with different compression.
	if r, err = s.create(ctx, &shipment); refusedAs(err, release.ErrExists) {
		return s.existingRelease(ctx, &shipment)
	}
	return r, err
}

// uploadObstacle returns why a new release could not be created or deployed, or nil.
func (s *shipper) uploadObstacle(ctx context.Context, plan release.ShipmentPlan) error {
	switch err := s.checkPermissions(plan); {
	case err != nil || s.noDeploy:
		return err
	case plan.Maintenance != "":
		return access.ErrMaintenance.Because("nothing was uploaded, because the cluster is in maintenance (%s)", plan.Maintenance)
	case s.channel != "":
		return s.persist(ctx, func() error { _, err := s.readChannel(ctx); return err })
	}
	return nil
}

// existingRelease returns the existing release with this version, if it has the same content as the one being shipped.
func (s *shipper) existingRelease(ctx context.Context, shipment *releasefiles.Shipment) (r release.Release, err error) {
	err = s.persist(ctx, func() (err error) {
		r, err = shell.Call2(ctx, s.App, (*client.Client).Release, s.project, s.version)
		return err
	})
	if err != nil {
		return r, err
	}
	if !shipment.Matches(r) && isTag(shipment.Pulled) && !s.keepImage {
		return r, release.ErrExists.Because("release %s %s exists with other files, or the tag of %s has moved since", s.project, s.version, shipment.Pulled).
			Hinted("a release never changes; choose a new --version, or leave the flag out. "+
				"To deploy the existing release:\n  forgeyard env deploy %s %s --wait-for-watch",
				s.environment, s.version)
	}
	if !shipment.Matches(r) {
		return r, release.ErrExists.Because("release %s %s exists with other files", s.project, s.version).
			Hinted("a release never changes; choose a new --version, or leave the flag out")
	}
	// Make sure that the release has reached PostgreSQL's standby. Normally the rollout request waits for
	// replication. With --no-deploy there is no such request, so call readPlan, which also waits for replication.
	if s.noDeploy {
		if _, err := s.readPlan(ctx); err != nil {
			return r, err
		}
	}
	s.progress("release %s %s exists already", s.project, s.version)
	return r, nil
}

func (s *shipper) create(ctx context.Context, shipment *releasefiles.Shipment) (r release.Release, err error) {
	if err := shipment.Pack(ctx); err != nil {
		return r, err
	}
	if err := s.persist(ctx, func() error { return shipment.To.Upload(ctx, shipment.Files) }); err != nil {
		return r, err
	}
	in := release.CreateRequest{Project: s.project, Version: s.version, Files: releasefiles.Entries(shipment.Files)}
	if shipment.To.Plan.Detailed {
		describeCommit(ctx, s.commit)
		in.Commit, in.Image = s.commit, shipment.ImageFolder
	}
	if shipment.To.Plan.Checked { // Daemons of 0.10.0 refuse the field.
		in.ImageName = shipment.ImageName
	}
	var size int64
	for _, f := range in.Files {
		size += f.Size
	}
	s.progress("release %s %s has %s; uploaded %s", s.project, s.version, shell.BytesText(size), shell.BytesText(shipment.To.Meter.Sent()))
	err = s.persist(ctx, func() (err error) { // Retrying is safe, because creating a release again with the same files succeeds.
		ctx, cancel := context.WithTimeout(ctx, time.Minute+access.StoreTime(size)) // Allow extra time, because the daemon reads new layers to verify them.
		defer cancel()
		return shipment.To.Meter.Awaiting("the daemon to check the release's files in the artifact store", func() (err error) {
			r, err = shipment.To.Client.CreateRelease(ctx, in)
			return err
		})
	})
	return r, err
}

// printRelease prints the result of `forgeyard ship --no-deploy`.
func (s *shipper) printRelease(r release.Release) error {
	return s.Print(shell.Result{Doc: r, Names: []string{"release/" + r.Project + "/" + r.Version}, Draw: func(p *shell.Painter) {
		p.Line("release %s %s is ready; nothing was deployed", r.Project, r.Version)
		p.Prose("next: forgeyard env plan %s %s", s.environment, r.Version)
	}})
}
