// This file defines the record that a host keeps of which host is an environment's home, and how an order changes that record.

package home

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Record is the on-disk format of home.json. That file is kept even after state.json is deleted.
type Record struct {
	wire.Home
	Cluster      string            `json:"cluster,omitempty"`
	VolumesSince time.Time         `json:"volumes_since,omitzero"` // when the host first had volumes of the environment
	Emptied      bool              `json:"emptied,omitempty"`      // the home host has found that volumes are missing
	Volumes      map[string]Volume `json:"volumes,omitempty"`      // the volumes that have contained files; set from feature version 7 on
}

// In returns the part of the record that is valid in the given cluster. A record from another cluster
// keeps only VolumesSince, because each fleet numbers its home assignments separately.
func (r Record) In(cluster string) Record {
	if r.Cluster != "" && cluster != "" && r.Cluster != cluster {
		return Record{VolumesSince: r.VolumesSince}
	}
	return r
}

// follow returns r updated with the home host that the coordinator chose. The result lost is true if the coordinator expects data
// that this host no longer has. The parameter swap is the id of the restore whose volumes are provisionally in place, or "".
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

// Outdates reports whether r overrides the home that the coordinator has ordered. It does if r names this host as
// the home, and the ordered home is missing, older or conflicting. That happens after a restore of the database.
func (r Record) Outdates(ordered *wire.Home) bool {
	if !r.Here {
		return false
	}
	return ordered == nil || ordered.Number < r.Number || ordered.Number == r.Number && !ordered.Here
}

// Stop records that the host has stopped the service for a restore or a move. It is saved on disk, and never expires. The coordinator
// may start the service on the new home at any moment, so only the coordinator can tell this host that it is safe to serve again.
type Stop struct {
	Rollout    string `json:"rollout"`
	Generation uint64 `json:"generation"`
	Home       uint64 `json:"home"` // Home is the sequence number of the home host assignment that was current when the service stopped.
}

// follow returns the host's Stop state after it receives the order o. If the database was restored during a move of the data, it cannot tell whether
// the new home host has started the service. The service then stays stopped here until a home is chosen, by an operator or from a host's own record.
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
