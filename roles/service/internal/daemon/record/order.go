// This file defines a host's stored order, which holds only the ids of its rollouts, and builds the complete order that is sent to the host.

package record

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Wanted is the stored form of an order, which is the desired state of an environment on one host. It holds rollout IDs instead of whole revisions.
type Wanted struct {
	Live    string     `json:"live,omitempty"` // the id of the rollout that went live last
	Number  uint64     `json:"number,omitempty"`
	Runs    bool       `json:"runs,omitempty"` // whether the host should run the live rollout's instance
	Leave   bool       `json:"leave,omitempty"`
	Rollout string     `json:"rollout,omitempty"` // the rollout in progress
	Step    model.Step `json:"step,omitempty"`
	Before  bool       `json:"before,omitempty"`
	Traffic bool       `json:"traffic,omitempty"`
	Lease   string     `json:"lease,omitempty"`   // the rollout whose `before` command is allowed to keep running until it finishes
	Domains string     `json:"domains,omitempty"` // a hash of the domains that the host should serve
	// These lists are strings with spaces between the entries, so that two orders can be compared with ==.
	Commands string `json:"commands,omitempty"`
	Labels   string `json:"labels,omitempty"` // the host's labels, if they decide which processes it runs

	// Dormant is set only while the environment is stopped. It is the ID of the rollout whose revision and secrets are used for one-off commands.
	Dormant  string        `json:"dormant,omitempty"`
	Home     wire.Home     `json:"home,omitzero"`
	Handover wire.Handover `json:"handover,omitzero"`
	Snapshot string        `json:"snapshot,omitempty"` // the backup that the old home host took for a move

	TrackVolumes bool   `json:"track_volumes,omitempty"`
	Addresses    string `json:"addresses,omitempty"` // NAME=ADDRESS pairs that override the addresses stored in the live instance

	Log      string `json:"log,omitempty"`      // see wire.Order
	Interims bool   `json:"interims,omitempty"` // see wire.Order

	// LeftOut is true if the host is excluded from the live rollout's watch period.
	LeftOut bool `json:"left_out,omitempty"`
	// Rules is the digest of the environment's access and maintenance rules.
	Rules string `json:"rules,omitempty"`
	// Editions holds the version numbers of the access and maintenance rules. HasEditions is false only in an order
	// that was stored before feature version 10.
	HasEditions bool          `json:"has_editions,omitempty"`
	Editions    wire.Editions `json:"editions,omitzero"`

	Prepared string       `json:"prepared,omitempty"` // see wire.Order
	Closure  wire.Closure `json:"closure,omitzero"`
	// Proven is the rollout with which an unfinished undo starts the old version; see wire.Decision.
	Proven   string        `json:"proven,omitempty"`
	Disposal wire.Disposal `json:"disposal,omitempty"`
}

// Order is a row of forge.host_orders, which holds the desired state of one environment on one host.
type Order struct {
	Environment, Host string
	Wanted            Wanted
	wire.Stamp
	StampedAt time.Time
}

// OrdersSQL selects the columns of Order.
const OrdersSQL = `SELECT environment, host, wanted, generation, epoch, seq, stamped_at FROM forge.host_orders `

// OrderedRollout is the part of a rollout's row that never changes, once the rollout has begun and its image is resolved.
type OrderedRollout struct {
	ID          string
	Environment string
	Instance    string
	Revision    *model.Revision
	Policy      model.Policy
	Restore     *Restore
	OtherPorts  []wire.OtherPort
}

// JoinAddresses formats addresses for Wanted.Addresses, as sorted name=address pairs separated by spaces.
func JoinAddresses(addresses map[string]string) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(addresses)) {
		pairs = append(pairs, name+"="+addresses[name])
	}
	return strings.Join(pairs, " ")
}

func splitAddresses(text string) map[string]string {
	addresses := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		name, address, _ := strings.Cut(pair, "=")
		addresses[name] = address
	}
	return addresses
}

// tokenTTL returns how long the host continues the rollout r without a newer order.
func (w Wanted) tokenTTL(r OrderedRollout) time.Duration {
	isPartOfUndo := r.ID == w.Prepared || r.Restore != nil && r.Restore.Undo != nil
	if isPartOfUndo && !w.Step.Reaches(model.Applied) {
		return preparationTTL
	}
	return TokenTTL
}

// Wire returns the order in the form that is sent to its host. The map must hold the rollouts that the order refers to, keyed by id.
func (o Order) Wire(rollouts map[string]OrderedRollout) *wire.Order {
	w := o.Wanted
	order := &wire.Order{Environment: o.Environment, Stamp: o.Stamp, Leave: w.Leave, Lease: w.Lease, Live: wire.Decision{ID: w.Live, Number: w.Number}}
	order.Commands, order.Domains, order.TrackVolumes = strings.Fields(w.Commands), w.Domains, w.TrackVolumes
	order.Prepared, order.Closure, order.Disposal = w.Prepared, w.Closure, w.Disposal
	order.Rules, order.Log, order.Interims = w.Rules, w.Log, w.Interims
	if w.HasEditions {
		order.Editions = &w.Editions
	}
	host := model.Host{Labels: strings.Fields(w.Labels)}
	if live := rollouts[w.Live]; w.Runs && live.Revision != nil {
		order.Live.Instance = &wire.Instance{ID: live.Instance, Revision: live.Revision.On(host)}
		order.Live.Watch, order.Live.MaxErrors = live.Policy.WatchTime(), live.Policy.ErrorShare()
		order.Live.Proven = w.Live == w.Proven
		if w.LeftOut {
			order.Live.LeftOut, order.Live.Watch = true, 0
		}
		if w.Addresses != "" {
			order.Live.Instance.Revision.Addresses = splitAddresses(w.Addresses)
		}
	}
	if r := rollouts[w.Rollout]; r.Revision != nil {
		order.Rollout = &wire.Rollout{
			ID: r.ID, Candidate: wire.Instance{ID: r.Instance, Revision: r.Revision.On(host)}, Step: w.Step, Before: w.Before, Traffic: w.Traffic,
			MaxErrors: r.Policy.ErrorShare(), TokenTTL: w.tokenTTL(r), OtherPorts: r.OtherPorts,
			Proven: r.ID == w.Proven,
		}
		if t := r.Restore; t != nil {
			order.Rollout.Restore = &wire.Restore{
				Snapshot: cmp.Or(w.Snapshot, t.Snapshot), Move: t.Action == model.Move,
				Newest: t.Newest, EndOfLog: t.EndOfLog, LastInterim: t.LastInterim, RecordsSwitch: t.RecordsSwitch,
				LoadsAhead: t.LoadsAhead, Prepared: t.Prepared, KeepsNewFiles: t.Undo != nil,
			}
		}
	}
	if last := rollouts[w.Dormant]; last.Revision != nil {
		order.Dormant = &wire.Instance{ID: last.Instance, Revision: *last.Revision}
	}
	if w.Home.Number > 0 {
		order.Home = &w.Home
	}
	if w.Handover.Rollout != "" {
		order.Handover = &w.Handover
	}
	return order
}
