// This file defines the record that a host keeps of which host is an environment's home, and how an order changes that record.

package home

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Record is the content of home.json, which is a stored format. It outlasts state.json.
type Record struct {
	wire.Home
	Cluster      string            `json:"cluster,omitempty"`
	VolumesSince time.Time         `json:"volumes_since,omitzero"` // when the host first had volumes of the environment
	Emptied      bool              `json:"emptied,omitempty"`      // the home has found that volumes are gone
	Volumes      map[string]Volume `json:"volumes,omitempty"`      // the volumes that have contained files; set from feature version 7 on
}

// In returns the part of the record that is valid in the given cluster. The numbering of homes restarts in another
// fleet.
func (r Record) In(cluster string) Record {
	if r.Cluster != "" && cluster != "" && r.Cluster != cluster {
		return Record{VolumesSince: r.VolumesSince}
	}
	return r
}

// follow returns the record updated with the coordinator's choice of the home host, and whether that choice shows that this host has lost its data. The
// parameter swap is the id of the restore whose volumes are provisionally in place, or "".
func (r Record) follow(ordered *wire.Home, cluster, swap string) (_ Record, lost bool) {
	switch {
	case ordered == nil || ordered.Number <= r.Number:
		return r, false
	case ordered.Here && ordered.Stored: // the host once stored this record and no longer has it, so it has lost its disk
		return r, true
	case ordered.Here && ordered.Restored && swap != ordered.Rollout: // the host once had the restored volumes, and no longer has them
		return r, true
	}
	r = Record{Home: *ordered, Cluster: cluster, VolumesSince: r.VolumesSince}
	r.Stored = false
	return r, false
}

// Elsewhere reports whether another host holds the data.
func (r Record) Elsewhere() bool { return r.Host != "" && !r.Here }

// Outdates reports whether this host has recorded itself as the data's home, and the coordinator's choice is missing, older or conflicting. That happens after
// a restore of the database.
func (r Record) Outdates(ordered *wire.Home) bool {
	if !r.Here {
		return false
	}
	return ordered == nil || ordered.Number < r.Number || ordered.Number == r.Number && !ordered.Here
}

// Stop records the restore or the move for which the host has stopped the service.
// It is saved on disk, and has no timeout: the coordinator may start the new home at any moment, so only an order can say that it is safe to serve again.
type Stop struct {
	Rollout    string `json:"rollout"`
	Generation uint64 `json:"generation"`
	Home       uint64 `json:"home"` // the sequence number of the home choice when the service was stopped
}

// follow returns the Stop that applies after the coordinator has sent o. A database that was restored meanwhile has no record of whether the data's new host
// has started. The service then stays stopped until a host's record or an operator has chosen a home host.
func (s Stop) follow(o *wire.Order) Stop {
	var home uint64
	if o.Home != nil {
		home = o.Home.Number
	}
	switch {
	case s.Rollout != "" && o.Stamp.Generation != s.Generation && home <= s.Home:
		return s
	case o.Handover != nil && o.Handover.Step == wire.Stopped:
		return Stop{Rollout: o.Handover.Rollout, Generation: o.Stamp.Generation, Home: home}
	}
	return Stop{}
}
