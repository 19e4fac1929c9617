// This file gathers the facts that only some of the commands need.

package apply

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
)

// admissions reads from the database how each new daemon may join the cluster. It skips the query if no daemon is about to start for the first time.
func (c Command) admissions(ctx context.Context, f plan.Facts) (map[string]setup.Admission, error) {
	if !slices.ContainsFunc(f.Machines, plan.Machine.NeedsTicket) {
		return nil, nil
	}
	admissions, err := c.Database.Admissions(ctx, c.tickets())
	mayBeLost := c.Restoring == nil && !slices.ContainsFunc(f.Daemons, func(m plan.Machine) bool { return m.State.Member })
	if refusal, ok := errors.AsType[*cluster.Error](err); ok && mayBeLost {
		return nil, refusal.Hinted("check PostgreSQL and the URLs in %s; %s", filepath.Join(c.Fleet.Folder.Dir, "postgres"), plan.RecoveryAdvice)
	}
	return admissions, err
}

func (c Command) removal(ctx context.Context, host string, lost bool) (plan.Removal, error) {
	r := plan.Removal{Machine: c.Fleet.Identify(host), Lost: lost}
	if lost || len(r.Machine.Issued) == 0 || len(c.Fleet.Folder.Hosts) == 0 {
		return r, nil
	}
	if c.Fleet.Inspect(ctx, &r.Machine); !slices.Contains(r.Machine.Issued, setup.DeployHost) {
		return r, nil
	}
	link, err := c.Fleet.Link(ctx, c.Fleet.HostName(host))
	r.Serves = link.Environments
	return r, err
}

// features returns the latest feature version that a binary supports, and the one active in the fleet.
// It runs the binary on one of the fleet's machines, because the operator's machine may be a different
// platform. Each result is 0 if it cannot tell.
func (c Command) features(ctx context.Context, f plan.Facts, image []byte) (supported, active fsm.FeatureVersion) {
	if versions, err := installer.Call(ctx, c.Fleet, c.Fleet.Folder.Hosts, installer.API.Versions); err == nil {
		active = max(versions.Active, 1) // Version 1 is never activated explicitly.
	}
	digest := setup.Digest(image)
	if i := slices.IndexFunc(f.Machines, func(m plan.Machine) bool { return m.State.Image == digest }); i >= 0 {
		return f.Machines[i].State.Feature, active
	}
	i := slices.IndexFunc(f.Machines, plan.Machine.IsOurs)
	if i < 0 {
		return 0, active
	}
	out, err := c.Fleet.Machines.Run(ctx, f.Machines[i].Host, machine.Probe, bytes.NewReader(image))
	var build model.Version
	if err != nil || json.Unmarshal(out[max(0, bytes.IndexByte(out, '{')):], &build) != nil { // Skip anything that the login shell printed.
		return 0, active
	}
	return max(build.LatestFeature, 1), active // A binary that names no feature version is below the floor.
}
