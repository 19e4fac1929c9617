// This file keeps an outage of PostgreSQL from looking like one of the hosts. A host counts as present only while its
// daemon renews its row, so all hosts seem absent soon after PostgreSQL has stopped writing.

package record

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// ReconnectTime is how long after an outage of PostgreSQL the hosts may need to be recorded as present again.
const ReconnectTime = 15 * time.Second

// WhyUnknown explains model.Host.Unknown.
const WhyUnknown = "the hosts' state is unknown until their reports are stored again, " +
	"because PostgreSQL cannot write, or could not a moment ago"

// MarkUnknown marks the hosts that seem absent during an outage of PostgreSQL. A keeper's error is dropped, because
// it may be that of a connection which had only just begun.
func (s Snapshot) MarkUnknown() {
	for i, h := range s.Hosts {
		if !h.Present && h.LastSeen != nil {
			s.Hosts[i].Unknown, s.Hosts[i].KeeperError = true, ""
		}
	}
}

// AnyUnknown reports whether MarkUnknown has marked a host.
func (s Snapshot) AnyUnknown() bool {
	return slices.ContainsFunc(s.Hosts, func(h model.Host) bool { return h.Unknown })
}
