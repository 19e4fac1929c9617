// This file computes the settings that all servers share, which Patroni keeps in etcd.

package patroni

import (
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
)

// shared is Patroni's dynamic configuration, or a change of it. In a change, a nil value deletes an entry.
type shared struct {
	timers `yaml:",inline"`

	// With quorum, a commit waits for one standby, so a failover loses no acknowledged row. With Strict, writes
	// wait while there is no standby.
	Mode   string `json:"synchronous_mode,omitempty" yaml:"synchronous_mode"`
	Strict *bool  `json:"synchronous_mode_strict,omitempty" yaml:"synchronous_mode_strict"`
	// Failsafe lets the primary serve while etcd is down, as long as it reaches all standbys.
	Failsafe bool `json:"failsafe_mode,omitempty" yaml:"-"`
	// Slots keep the WAL that a machine misses while it is off, so that it catches up by itself. They replace
	// those that Patroni would drop after SlotsTTL. One more keeps what the fleet's backup has not stored yet.
	Slots    map[string]*slot `json:"slots,omitempty" yaml:"slots"`
	SlotsTTL *int             `json:"member_slots_ttl,omitempty" yaml:"-"`

	PostgreSQL sharedPostgreSQL `json:"postgresql,omitzero" yaml:"postgresql"`
	// FromFolder lists the parameters that the fleet's folder has set, so that their removal there is noticed.
	FromFolder *string `json:"forgeyard_settings,omitempty" yaml:"forgeyard_settings"`
}

type sharedPostgreSQL struct {
	Rewind     bool               `json:"use_pg_rewind,omitempty" yaml:"-"`
	Parameters map[string]*string `json:"parameters,omitempty" yaml:"parameters"`
}

type slot struct {
	Type string `json:"type" yaml:"type"`
}

var defaultParameters = map[string]string{
	"max_connections": "200",
	// This ends a statement whose client has gone, such as that of an aborted migration, and releases its locks.
	"client_connection_check_interval": "2s",
	// Each machine needs this much free space for the slots. A standby that has missed more needs patronictl reinit.
	"max_slot_wal_keep_size": "5GB",
	// These end the sessions of a lost machine after 30 s, and release their locks. The probes find an idle session,
	// and the timeout one with an unacknowledged answer. The kernel's defaults take two hours and 15 minutes.
	"tcp_keepalives_idle":     "10s",
	"tcp_keepalives_interval": "5s",
	"tcp_keepalives_count":    "4",
	"tcp_user_timeout":        "30s",
}

func slotName(address string) string { return strings.ReplaceAll(address, ".", "_") }

func logSlot() map[string]*slot { return map[string]*slot{fleetbackup.LogSlot: {Type: "physical"}} }

// changeOfLog returns the change that makes each member keep the log for the fleet's backup.
func changeOfLog(have shared) (change shared, needed bool) {
	return shared{Slots: logSlot()}, have.Slots[fleetbackup.LogSlot] == nil
}

// firstSettings returns the settings with which a new cluster begins.
func firstSettings(p setup.Patroni) shared {
	s := shared{Failsafe: true, SlotsTTL: new(0), Slots: logSlot()}
	s.timers, _ = timersOf(p) // planUpdate reports the problem.
	s.Mode, s.Strict = "quorum", new(len(p.Machines) > 2)
	if len(p.Machines) == 1 {
		s.Mode = "off"
	}
	for _, address := range p.Addresses() {
		s.Slots[slotName(address)] = &slot{Type: "physical"}
	}
	s.PostgreSQL = sharedPostgreSQL{Rewind: true, Parameters: map[string]*string{}}
	for _, values := range []map[string]string{defaultParameters, p.Settings} {
		for name, value := range values {
			s.PostgreSQL.Parameters[name] = &value
		}
	}
	s.FromFolder = new(strings.Join(slices.Sorted(maps.Keys(p.Settings)), " "))
	return s
}

func valueOf[T any](pointer *T) (value T) {
	if pointer != nil {
		return *pointer
	}
	return value
}

// changeOfParameters returns the change that gives the cluster the folder's settings of PostgreSQL, and the
// defaults that it lacks. It leaves alone what somebody has set with patronictl, unless the folder names it too.
func changeOfParameters(p setup.Patroni, have shared) (change shared, needed bool) {
	want, parameters := firstSettings(p), map[string]*string{}
	for name := range defaultParameters {
		if have.PostgreSQL.Parameters[name] == nil {
			parameters[name] = want.PostgreSQL.Parameters[name]
		}
	}
	for _, name := range slices.Concat(strings.Fields(valueOf(have.FromFolder)), strings.Fields(*want.FromFolder)) {
		if value := want.PostgreSQL.Parameters[name]; valueOf(value) != valueOf(have.PostgreSQL.Parameters[name]) {
			parameters[name] = value
		}
	}
	change.PostgreSQL.Parameters, change.FromFolder = parameters, want.FromFolder
	return change, len(parameters) > 0 || valueOf(have.FromFolder) != *want.FromFolder
}

// changeOfMembers returns the change that suits the replication to the present members.
func changeOfMembers(p setup.Patroni, have shared) (change shared, needed bool) {
	want := firstSettings(p)
	change = shared{Mode: want.Mode, Strict: want.Strict, Slots: map[string]*slot{}}
	for name, s := range want.Slots {
		if have.Slots[name] == nil {
			change.Slots[name] = s
		}
	}
	for name := range have.Slots {
		// The slot of a lost member would keep WAL until it has reached its bound.
		if ofMember := strings.Trim(name, "0123456789_") == ""; ofMember && want.Slots[name] == nil {
			change.Slots[name] = nil
		}
	}
	return change, len(change.Slots) > 0 || have.Mode != want.Mode || valueOf(have.Strict) != *want.Strict
}
