// Package home has the rules that keep a service from running on the wrong volumes. They are pure functions, which the
// coordinator and the hosts share.
//
// The home is the one host that holds an environment's data. The coordinator stores its [Choice] of that host with a
// number that only rises, and sends the choice with each order. Each host stores the highest choice that it has seen as
// a [Record] beside its volumes. After a restore of the database, those records win.
//
// A restore or a move changes the home in three stored steps. The old home stores a [Stop] and ends the service. The
// new home swaps its volumes under a journal, and starts the service with its port closed. The coordinator then stores
// the new choice, which lets the new home keep its volumes and open the port. Until that last step, any failure brings
// the old state back.
//
// [Host.Permit] is the only place that decides what a host may do with its volumes.
//
// This file implements that decision.
package home

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Host is what one host knows about an environment's data.
type Host struct {
	Environment string
	Generation  uint64 // the generation of the last order

	Record Record // stored in home.json
	Stop   Stop   // stored in state.json
	Swap   string // the id of a restore that has swapped in its volumes but can still be undone; stored in swap.json

	Lost        bool // true if the host was the home, and has lost the data that it had stored
	Dismissed   bool // Dismissed is true if the host's certificate has been revoked. The host then cannot learn that another host has become the home.
	SwapUnknown bool // swap.json is damaged
	Paused      bool // a backup is copying the volumes while the service is stopped
}

// Activity describes how the host is using an environment's volumes. Its fields Restore and Undecided each hold a rollout id, or "".
type Activity struct {
	Restore string // the rollout whose candidate should run on restored volumes
	// Undecided identifies a restore rollout that this host has committed, while the host waits to hear
	// whether it went live. Until then the service must not run on the old volumes. If the restore did go
	// live, the old volumes are replaced, and the service would lose anything that it had written to them.
	Undecided string
	Idle      bool // no process uses the volumes
}

// Runs says which processes may use the volumes.
type Runs int

// These values say what a host is permitted to run for an environment.
const (
	Nothing   Runs = iota
	Candidate      // Candidate allows only the instance that a restore is starting to run. Its port stays closed.
	Service        // the service may run, and new tasks and commands may start
)

// Permit says what a host may currently do with an environment's volumes, such as run the service on them or continue a restore.
type Permit struct {
	Runs         Runs
	StopCommands bool       // whether running tasks and commands must be stopped
	Swap         SwapAction // the next step of a restore
	// Refusal explains why the service may not run on this host. It is set only if the problem lasts until an
	// operator acts or the environment gets a new home host. While it is set, all rollouts except restores fail.
	Refusal string
}

// SwapAction is the host's next step in replacing an environment's volumes with restored ones.
type SwapAction int

// These are the actions that a host can take while it replaces an environment's volumes with restored ones.
const (
	SwapNothing SwapAction = iota
	SwapWait               // wait for processes to exit, or for the rollout's outcome
	SwapBegin              // put the fetched volumes in place
	SwapTry                // let the candidate run on the restored volumes
	// SwapKeep makes the restored volumes permanent. The host saves its record of the environment's home, and then deletes the journal swap.json.
	SwapKeep
	SwapUndo // put the old volumes back
)

// Permit returns what the host may do now.
func (h Host) Permit(a Activity) Permit {
	p := Permit{Swap: h.nextSwap(a), Refusal: cmp.Or(h.barred(), h.Doubt())}
	mayBeReplaced := h.Stop.Rollout != "" || h.Dismissed && h.Record.Here
	swapping := p.Swap != SwapNothing && p.Swap != SwapTry
	p.StopCommands = p.Refusal != "" || mayBeReplaced || swapping
	switch {
	case p.Swap == SwapTry:
		p.Runs = Candidate
	case !p.StopCommands && !h.Paused:
		p.Runs = Service
	}
	return p
}

func (h Host) nextSwap(a Activity) SwapAction {
	switch pending := h.Swap != ""; {
	case h.SwapUnknown:
		return SwapWait
	case !pending && a.Restore == "":
		return SwapNothing
	case pending && h.Swap == h.Record.Rollout:
		return SwapKeep
	case h.Swap == a.Restore:
		return SwapTry
	case !a.Idle, pending && h.Swap == a.Undecided:
		return SwapWait
	case pending:
		return SwapUndo
	}
	return SwapBegin
}

// Follow updates h from the coordinator's order o. It returns true if the host must not run the
// service on its current volumes. In that case it also removes the live revision from o.
func (h *Host) Follow(o *wire.Order, cluster string) (barred bool) {
	h.Generation, h.Stop = o.Stamp.Generation, h.Stop.follow(o)
	h.Record, h.Lost = h.Record.In(cluster).follow(o.Home, cluster, h.Swap)
	if barred = h.barred() != ""; barred {
		o.Live, o.Dormant = wire.Decision{}, nil
	}
	return barred
}

func (h Host) barred() string {
	if h.Record.Elsewhere() && !h.Lost {
		return fmt.Sprintf("%s holds the data, so this host's volumes are outdated", h.Record.Host)
	}
	return h.Loss()
}

// Loss returns a message with advice if the home has lost its data, and otherwise "".
func (h Host) Loss() string {
	if !h.Lost && !h.Record.Emptied {
		return ""
	}
	what := "the data"
	if names := h.Record.LostVolumes(); names != nil {
		what += " of the volume " + strings.Join(names, " and ")
	}
	return fmt.Sprintf("this host is the home, but its disk no longer has %s; bring it back with: forgeyard env restore %s; "+
		"or start with what is there: forgeyard env home %[2]s HOST", what, h.Environment)
}

// Doubt returns a message that explains why the service must stay stopped, or "". The message applies if the fleet's
// database was restored while this host was handing its data to another host. The outcome of that handover is then unknown.
func (h Host) Doubt() string {
	if h.Stop.Rollout == "" || h.Stop.Generation == h.Generation {
		return ""
	}
	return fmt.Sprintf("it was handing its data over to another host, and a restore of the database has lost how that ended; "+
		"bring that host back, or choose: forgeyard env home %s HOST", h.Environment)
}
