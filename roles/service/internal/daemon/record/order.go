// This file builds the complete order that is sent to a host. The order in the database holds only the ids of its rollouts.

package record

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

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

// Wire returns the order in the form that is sent to its host. The map must hold the rollouts that the order refers to, keyed by id.
func (o Order) Wire(rollouts map[string]OrderedRollout) *wire.Order {
	w := o.Wanted
	order := &wire.Order{Environment: o.Environment, Stamp: o.Stamp, Leave: w.Leave, Lease: w.Lease, Live: wire.Decision{ID: w.Live, Number: w.Number}}
	order.Commands, order.Domains, order.TrackVolumes = strings.Fields(w.Commands), w.Domains, w.TrackVolumes
	if w.Rules != "" {
		order.RequireRules(w.Rules)
	}
	if w.HasEditions {
		order.Editions = &w.Editions
	}
	host := model.Host{Labels: strings.Fields(w.Labels)}
	if live := rollouts[w.Live]; w.Runs && live.Revision != nil {
		order.Live.Instance = &wire.Instance{ID: live.Instance, Revision: live.Revision.On(host)}
		order.Live.Watch, order.Live.MaxErrors = live.Policy.WatchTime(), live.Policy.ErrorShare()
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
			MaxErrors: r.Policy.ErrorShare(), TokenTTL: TokenTTL, OtherPorts: r.OtherPorts,
		}
		if t := r.Restore; t != nil {
			order.Rollout.Restore = &wire.Restore{Snapshot: cmp.Or(w.Snapshot, t.Snapshot), Move: t.Action == model.Move}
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
