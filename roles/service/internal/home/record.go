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
	// Vacated is true if the environment has given up its home, and this host may still have volumes from that time.
	Vacated bool `json:"vacated,omitempty"`
}

// In returns r if it belongs to the given cluster. Otherwise it returns a record with only
// VolumesSince, because the sequence numbers of home assignments mean nothing in another cluster.
func (r Record) In(cluster string) Record {
	if r.Cluster != "" && cluster != "" && r.Cluster != cluster {
		return Record{VolumesSince: r.VolumesSince}
	}
	return r
}

// follow returns r updated with `ordered`, the coordinator's choice of home host. The result `lost` is true if this host no longer has data that
// the coordinator expects it to have. If a restore has replaced the volumes but can still be undone, `swap` is its rollout id; otherwise it is "".
func (r Record) follow(ordered *wire.Home, cluster, swap string) (_ Record, lost bool) {
	switch {
	case ordered == nil || ordered.Number <= r.Number:
		return r, false
	case ordered.Here && ordered.Stored:
		// The order says that this host has already stored the home record. The record is missing, so the host has lost its disk.
		return r, true
	case ordered.Here && ordered.Restored && swap != ordered.Rollout:
		// The coordinator says that this host has the restored volumes, but the host has lost them.
		return r, true
	}
	vacated := ordered.Host == "" && (r.Host != "" || r.Vacated)
	r = Record{Home: *ordered, Cluster: cluster, VolumesSince: r.VolumesSince, Vacated: vacated}
	r.Stored = false
	return r, false
}

// Elsewhere reports whether another host holds the data.
func (r Record) Elsewhere() bool { return r.Host != "" && !r.Here }

// Outdates reports whether the host's own record r takes precedence over the coordinator's home assignment. That requires r to
// name this host as the home, and the assignment to be missing, older or conflicting. This happens after a database restore.
func (r Record) Outdates(ordered *wire.Home) bool {
	if !r.Here {
		return false
	}
	return ordered == nil || ordered.Number < r.Number || ordered.Number == r.Number && !ordered.Here
}

// Stop records that the host has stopped the service for a restore or a move to another host. It is saved on disk and never expires,
// because the coordinator may start the service on the new host at any moment. Only the coordinator can allow this host to serve again.
type Stop struct {
	Rollout    string `json:"rollout"`
	Generation uint64 `json:"generation"`
	Home       uint64 `json:"home"` // Home identifies, by sequence number, the home host assignment in effect when the service stopped.
}

// follow returns the host's Stop state after it receives the order o. If the database was restored while the
// data was being moved, nobody knows whether the new home has already started the service. This host then
// keeps the service stopped until a home is assigned again, either by an operator or from a host's own record.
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
