// This file reads and sets the cluster's maintenance state, and clears it when it expires.

package admin

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// maxMaintenance is the longest duration that can be given for a maintenance state.
const maxMaintenance = 366 * 24 * time.Hour

// maintenanceOrder is a validated request that is forwarded to the leader.
type maintenanceOrder struct {
	ID       fsm.RequestID // the request id, which makes a retry on the next leader idempotent
	State    fsm.Maintenance
	Reason   string
	By       string
	For      time.Duration
	DryRun   bool
	Expected *fsm.Epoch
}

// Maintenance returns the cluster's maintenance state from this node's local view.
func (o *Operator) Maintenance() model.Maintenance {
	v := o.cfg.Backend.View()
	m := describeMaintenance(v.Maintenance, v.MaintenanceEpoch, v.MaintenanceNote)
	m.APIVersion, m.Kind = apiVersion, "Maintenance"
	return m
}

func describeMaintenance(state fsm.Maintenance, epoch fsm.Epoch, note fsm.MaintenanceNote) model.Maintenance {
	return model.Maintenance{State: state, Epoch: epoch, Reason: note.Reason, By: note.By, Since: timeOf(note.Since), Until: timeOf(note.Until)}
}

func timeOf(t fsm.UnixMilli) time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(t)).UTC().Truncate(time.Second)
}

// SetMaintenance changes the maintenance state. The parameter "by" is the operator's name. It returns once this node has applied the change, so its caller's
// next request sees the new state.
func (o *Operator) SetMaintenance(ctx context.Context, req model.MaintenanceRequest, by string) (model.MaintenanceChange, error) {
	order, err := orderOf(req, by)
	if err != nil {
		return model.MaintenanceChange{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	c, err := o.maintain.Do(ctx, order)
	c.APIVersion, c.Kind, c.DryRun = apiVersion, "MaintenanceChange", req.DryRun
	for _, t := range []*time.Time{&c.Before.Since, &c.Before.Until, &c.After.Since, &c.After.Until} {
		*t = t.UTC() // CBOR decodes times in the local time zone.
	}
	if err == nil && !req.DryRun {
		o.awaitView(ctx, func(v fsm.View) bool { return v.MaintenanceEpoch >= c.After.Epoch })
	}
	return c, err
}

func orderOf(r model.MaintenanceRequest, by string) (o maintenanceOrder, err error) {
	o = maintenanceOrder{
		ID: cluster.NewRequestID(), State: r.State, By: fsm.Clip(by, fsm.MaxBy), DryRun: r.DryRun, Expected: r.ExpectedEpoch,
		Reason: strings.TrimSpace(fsm.Clip(r.Reason, fsm.MaxReason)),
	}
	switch {
	case !r.State.Valid():
		return o, access.ErrBadRequest.Because("state: choose Normal, ReadOnly, NoScheduling, NoReleasePromotion or FullMaintenance")
	case len(r.Reason) > fsm.MaxReason:
		return o, access.ErrBadRequest.Because("the reason has %d bytes; the limit is %d", len(r.Reason), fsm.MaxReason)
	case o.Reason == "" && r.State != fsm.Normal:
		return o, access.ErrBadRequest.Because("reason: say why the cluster enters %s", r.State)
	case r.For == "":
		return o, nil
	case r.State == fsm.Normal:
		return o, access.ErrBadRequest.Because("for: the maintenance state Normal cannot have a duration")
	}
	if o.For, err = time.ParseDuration(r.For); err != nil || o.For < time.Second || o.For > maxMaintenance {
		return o, access.ErrBadRequest.Because("for: %q is not a duration between 1s and a year", r.For)
	}
	return o, nil
}

func (o *Operator) serveMaintenance(ctx context.Context, v fsm.View, order maintenanceOrder) (model.MaintenanceChange, error) {
	expected, note := v.MaintenanceEpoch, fsm.MaintenanceNote{Reason: order.Reason, By: order.By, Since: o.now()}
	if order.Expected != nil {
		expected = *order.Expected
	}
	if order.For > 0 {
		note.Until = note.Since + fsm.UnixMilli(order.For.Milliseconds())
	}
	c := model.MaintenanceChange{Before: describeMaintenance(v.Maintenance, v.MaintenanceEpoch, v.MaintenanceNote)}
	if order.DryRun {
		c.After = describeMaintenance(order.State, 0, note)
		return c, nil
	}
	command := fsm.DeclareMaintenance{ExpectedEpoch: expected, State: order.State, Note: note}
	err := o.proposeAs(ctx, order.ID, command)
	v = o.cfg.Backend.View().View
	if cluster.KindOf(err) == cluster.Fenced {
		err = ErrConflict.Because("somebody else changed the maintenance state first; it is %s now", v.Maintenance)
	}
	c.After = describeMaintenance(v.Maintenance, v.MaintenanceEpoch, v.MaintenanceNote)
	return c, err
}

// expireMaintenance ends a maintenance state whose time is up. It runs on the leader, and uses the leader's wall clock.
func (o *Operator) expireMaintenance(ctx context.Context, v fsm.View) error {
	if until := v.MaintenanceNote.Until; until == 0 || o.now() < until {
		return nil
	}
	note := fsm.MaintenanceNote{Reason: v.Maintenance.String() + " expired", By: "forgeyard", Since: o.now()}
	if err := o.propose(ctx, fsm.DeclareMaintenance{ExpectedEpoch: v.MaintenanceEpoch, State: fsm.Normal, Note: note}); err != nil {
		return err
	}
	o.cfg.Logger.Info("maintenance expired", "state", v.Maintenance)
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return o.cfg.Audit.Record(ctx, cluster.AuditRecord{
		Actor: note.By, Action: "cluster.maintenance", Target: fsm.Normal.String(), Outcome: "accepted",
		Detail: fmt.Sprintf("%s -> Normal; expired", v.Maintenance),
	})
}

// awaitView waits briefly until this node has applied an expected change.
func (o *Operator) awaitView(ctx context.Context, shows func(fsm.View) bool) {
	changed, stop := o.cfg.Backend.Changes()
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for !shows(o.cfg.Backend.View().View) && ctx.Err() == nil {
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}
