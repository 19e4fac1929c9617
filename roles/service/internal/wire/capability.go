// This file defines a keeper's capabilities. A keeper ignores unknown fields, so it must never be sent a revision that
// needs a capability which it lacks.

package wire

import (
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Capability names a keeper feature that was added after Forgeyard 0.3.0. Its text is stored and shown, and never changes.
//
// A new one needs a constant, a place in the list of a feature version that is not released yet, and a line in Needs if revisions depend on it.
// The plan, the start of a rollout and the gateway then refuse such revisions for older keepers, and in a fleet below that feature version.
type Capability string

// These are the capabilities that a keeper can report.
const (
	CanLease      Capability = "before-lease" // the keeper obeys Order.Lease, and sets Report.Before
	CanCheck      Capability = "secret-check" // the keeper answers a SecretCheck
	CanProbe      Capability = "probe-settings"
	CanDeactivate Capability = "deactivate"
	CanWritable   Capability = "writable"
	CanSignalMain Capability = "signal-main"
	CanStore      Capability = "stored-secrets"
	CanStopFirst  Capability = "stop-first"
	CanProcesses  Capability = "processes"
	CanCommands   Capability = "commands" // the keeper runs tasks and `env exec`
	CanImage      Capability = "images"
	CanDomains    Capability = "domains"
	CanStatic     Capability = "static"

	CanWatchFirst    Capability = "first-watch" // the keeper reports WatchFailure; roles/internal/outcome also relies on this string
	CanCancel        Capability = "cancel"      // the keeper obeys StreamRequest.CancelBy
	CanProxySettings Capability = "proxy-settings"
	CanArgs          Capability = "args"
	CanVolumes       Capability = "volumes"
	CanLimits        Capability = "limits"
	CanProtocols     Capability = "protocols"
	CanImageStatic   Capability = "image-static"

	CanContainerSettings Capability = "container-settings" // the keeper supports shm_size, hostname and init
	CanBackups           Capability = "backups"            // the keeper runs restic, and takes part in restores and moves
	CanAddresses         Capability = "addresses"          // the keeper supports `uses`, and `listen` on the private address
	CanDormant           Capability = "stopped-commands"   // the keeper runs commands in a stopped environment (Order.Dormant)

	// CanVerifyBackups means that the keeper supports backup histories (Repository.Origin) and warnings about suspicious backups (Repository.Doubts).
	CanVerifyBackups Capability = "verified-backups"

	CanOwnCopy  Capability = "own-copy" // the keeper resolves an OwnCopyAddress
	CanCompress Capability = "compression"
	CanRules    Capability = "access-rules" // the keeper obeys Order.Rules

	CanPreflight    Capability = "access-origins" // the keeper obeys Access.Origins
	CanImageHealth  Capability = "image-health"   // the keeper supports health.command and health.front_page
	CanCacheControl Capability = "cache-control"
	CanConsole      Capability = "console" // the keeper can serve the console's public domain name (ConsoleSite)

	CanLookUp Capability = "image-lookup"   // the keeper answers an ImageLookup
	CanVisit  Capability = "visitor-probes" // the keeper obeys Revision.Visitor

	CanBackupKinds Capability = "backup-kinds" // the keeper supports backup.kind, backup.size_varies and backup.check
	CanDrill       Capability = "drills"       // the keeper runs model.BackupDrillTask

	CanRoutes           Capability = "routes" // the keeper obeys Domains.Routes
	CanSinglePageExcept Capability = "single-page-except"
	CanFollow           Capability = "followed-redirects" // the keeper obeys Visitor.FollowsRedirects

	// CanPrepare means that the keeper obeys Restore.LoadsAhead, Restore.Prepared and Repository.Discarded.
	CanPrepare Capability = "prepared-restores"

	CanExternal Capability = "external-databases" // the keeper obeys Revision.External, and runs model.RestoreTask
)

// feature4 lists the capabilities that feature version 4 (0.4.0) added.
var feature4 = []Capability{
	CanLease, CanCheck, CanProbe, CanDeactivate, CanWritable, CanSignalMain, CanStopFirst, CanStore, CanProcesses, CanCommands, CanImage, CanDomains, CanStatic,
}

// feature5 lists the capabilities that feature version 5 (0.5.0) added.
var feature5 = []Capability{CanWatchFirst, CanCancel, CanProxySettings, CanArgs, CanVolumes, CanLimits, CanProtocols, CanImageStatic}

// feature6 lists the capabilities that feature version 6 (0.6.0) added.
var feature6 = []Capability{CanContainerSettings, CanBackups, CanAddresses, CanDormant}

// feature7 lists the capabilities that feature version 7 (0.7.0) added.
var feature7 = []Capability{CanVerifyBackups}

// feature9 lists the capabilities that feature version 9 (0.9.0) added.
var feature9 = []Capability{CanOwnCopy, CanCompress, CanRules}

// feature10 lists the capabilities that feature version 10 (0.10.0) added.
var feature10 = []Capability{CanPreflight, CanImageHealth, CanCacheControl, CanConsole}

// feature11 lists the capabilities that feature version 11 added.
var feature11 = []Capability{CanLookUp, CanVisit, CanBackupKinds, CanDrill}

// feature12 lists the capabilities that feature version 12 added.
var feature12 = []Capability{CanFollow, CanPrepare, CanExternal, CanRoutes, CanSinglePageExcept}

// Capabilities lists the features that the keeper in this binary supports.
func Capabilities() []Capability {
	return slices.Concat(feature4, feature5, feature6, feature7, feature9, feature10, feature11, feature12)
}

// IsOutdated reports whether a keeper lacks a capability of the floor, on which every order may rely.
func IsOutdated(has []string) bool {
	return slices.ContainsFunc(Capabilities(), func(c Capability) bool {
		return c.Feature() <= features.Floor && !slices.Contains(has, string(c))
	})
}

// Feature returns the minimum feature version for using this capability. Below that version, some
// daemons may drop the fields that the capability needs.
func (c Capability) Feature() fsm.FeatureVersion {
	switch {
	case slices.Contains(feature4, c):
		return fsm.Feature4
	case slices.Contains(feature5, c):
		return fsm.Feature5
	case slices.Contains(feature6, c):
		return fsm.Feature6
	case slices.Contains(feature7, c):
		return fsm.Feature7
	case slices.Contains(feature9, c):
		return fsm.Feature9
	case slices.Contains(feature10, c):
		return fsm.Feature10
	case slices.Contains(feature11, c):
		return fsm.Feature11
	case slices.Contains(feature12, c):
		return fsm.Feature12
	}
	return fsm.LatestFeature()
}

// Needs lists what a keeper must be able to do to run a revision.
func Needs(r model.Revision) (needs []Capability) {
	need := func(c Capability, used bool) {
		if used {
			needs = append(needs, c)
		}
	}
	s := r.Service
	need(CanProbe, s.Health.Host != "" || s.Health.Timeout != 0 || s.Health.Interval != 0)
	need(CanDeactivate, len(s.Deactivate) > 0)
	need(CanWritable, len(s.Writable) > 0)
	need(CanSignalMain, s.Signal == model.SignalMain)
	need(CanStopFirst, s.Switch == model.StopFirst)
	need(CanStore, len(r.Stored.Versions) > 0 && !r.Stored.Optional)
	need(CanProcesses, len(s.Processes) > 0)
	need(CanCommands, len(s.Tasks) > 0)
	need(CanImage, s.Image != "")
	need(CanDomains, r.Routed)
	need(CanStatic, len(s.Static) > 0)
	need(CanVolumes, len(s.Volumes) > 0)
	need(CanLimits, s.AllLimits() != model.Limits{})
	need(CanProtocols, s.Protocol != "")
	need(CanImageStatic, slices.ContainsFunc(s.Mounts(), func(m model.Mount) bool { return m.InImage != "" }))
	need(CanProxySettings, s.Proxy != model.Proxy{} || r.RedirectTo != "")
	need(CanCompress, s.Proxy.Compress)
	need(CanCacheControl, s.Proxy.CacheControl != "")
	need(CanSinglePageExcept, s.Proxy.SinglePageExcept != nil)
	need(CanImageHealth, usesImageHealth(s))
	need(CanArgs, s.HasArgs())
	need(CanContainerSettings, s.HasContainerSettings())
	need(CanBackups, !s.Backup.IsZero())
	need(CanBackupKinds, s.Backup.Kind != "" || s.Backup.SizeVaries || len(s.Backup.Check) > 0)
	need(CanExternal, r.External != nil)
	need(CanAddresses, len(r.Uses) > 0 || model.ListensPrivately(r.Listen))
	need(CanOwnCopy, slices.ContainsFunc(slices.Collect(maps.Values(r.Addresses)), IsOwnCopy))
	return needs
}

func usesImageHealth(s model.Service) bool {
	all := []model.Health{s.Health}
	for _, p := range s.Processes {
		all = append(all, p.Health)
	}
	return slices.ContainsFunc(all, func(h model.Health) bool { return h.Command != nil || h.FrontPage != nil })
}

// Missing returns the capabilities that are needed but not listed in `has`.
func Missing(has []string, needs ...Capability) (missing []string) {
	for _, c := range needs {
		if !slices.Contains(has, string(c)) {
			missing = append(missing, string(c))
		}
	}
	return missing
}

// Can reports whether a host's keeper has a capability.
func Can(h model.Host, c Capability) bool { return Missing(h.Capabilities, c) == nil }

// Keeper is the first frame of a keeper's session, and lists its capabilities. Keepers of 0.3.0 send none.
type Keeper struct {
	Capabilities []Capability `json:"capabilities"`
}
