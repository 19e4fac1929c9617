// This file defines a keeper's capabilities. A keeper ignores unknown fields, so it must never be sent a revision that
// needs a capability which it lacks.

package wire

import (
	"slices"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Capability names a feature of a keeper. Its text is stored and shown, and never changes.
//
// A new one needs a constant, a place in feature14, and a line in Needs if revisions depend on it. The plan, the start
// of a rollout and the gateway then refuse such revisions for older keepers, and in a fleet below that feature version.
type Capability string

// floor lists the capabilities of every keeper that gets orders.
var floor = []Capability{
	"before-lease", "secret-check", "probe-settings", "deactivate", "writable", "signal-main", "stop-first",
	"stored-secrets", "processes", "commands", "images", "domains", "static", "first-watch", "cancel",
	"proxy-settings", "args", "volumes", "limits", "protocols", "image-static", "container-settings", "backups",
	"addresses", "stopped-commands", "verified-backups", "own-copy", "compression", "access-rules", "access-origins",
	"image-health", "cache-control", "console", "image-lookup", "visitor-probes", "backup-kinds", "drills",
	"followed-redirects", "prepared-restores", "external-databases", "routes", "single-page-except",
	"offline-copies", "closed-writes", "log", "interim-backups",
}

// Journal is the capability to store and to replay the journal of files, and to turn it off.
const Journal Capability = "journal"

// Previews is the capability to scrub restored data, to keep a seed, and to run a service at a low priority.
const Previews Capability = "previews"

// feature14 lists the capabilities that feature version 14 added.
var feature14 = []Capability{Journal, Previews}

// Capabilities lists the features that the keeper in this binary supports.
func Capabilities() []Capability { return slices.Concat(floor, feature14) }

// IsOutdated reports whether a keeper lacks a capability of the floor, on which every order may rely.
func IsOutdated(has []string) bool { return Missing(has, floor...) != nil }

// Feature returns the minimum feature version for using this capability. Below that version, some
// daemons may drop the fields that the capability needs.
func (c Capability) Feature() fsm.FeatureVersion {
	if slices.Contains(floor, c) {
		return features.Floor
	}
	return fsm.Feature14
}

// Needs lists what a keeper must be able to do, beyond the floor, to run a revision.
func Needs(r model.Revision) (needs []Capability) {
	if r.Service.Backup.Continuous != nil {
		needs = append(needs, Journal)
	}
	if r.Scrub != nil || r.Yields {
		needs = append(needs, Previews)
	}
	return needs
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

// Keeper is the first frame of a keeper's session, and lists its capabilities.
type Keeper struct {
	Capabilities []Capability `json:"capabilities"`
}
