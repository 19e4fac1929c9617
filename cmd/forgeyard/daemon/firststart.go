// The first start of a node that forgeyard init prepared: it creates or joins the cluster without flags.

package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/dbrecovery"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	firstStartActor = "first-start" // in audit records
	firstStartRetry = 250 * time.Millisecond
	foundingTimeout = 30 * time.Second
)

var errTicketUsed = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-INIT-004", Message: "the database has been used since this node was told to create the cluster",
	Hint: "if the cluster exists, add this machine as a new node; if a standalone daemon ran again, stop it and repeat forgeyard init --adopt",
}

// readTicket turns a ticket into the flags it stands for. Flags that were given win.
func (d *Daemon) readTicket(ctx context.Context) (err error) {
	if !d.distributed() || d.start != (Start{}) {
		return nil
	}
	if d.ticket, err = firststart.Read(d.cfg.DataDir); err != nil {
		return err
	}
	if d.ticket.Join != nil {
		d.start.Token = d.ticket.Join.Token
	}
	found := d.ticket.Found
	if found == nil || raftnode.HadState(d.cfg.IdentityDir()) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, foundingTimeout)
	defer cancel()
	db, err := d.store.Inspect(ctx)
	if err != nil {
		return err
	}
	if db.Generation != found.Generation || db.HighestEpoch != found.Epoch {
		return errTicketUsed
	}
	d.start.Bootstrap = true
	return nil
}

// useTicket finishes what the ticket asks for. An adoption ends before any role starts: the new Raft group
// counts its epochs from 1, and none of them may meet the standalone daemon's in the same generation.
func (d *Daemon) useTicket(ctx context.Context) error {
	if join := d.ticket.Join; join != nil {
		d.background("first start", func(ctx context.Context) error {
			if err := d.retryFirstStart(ctx, func() error { return d.takeSeat(ctx, join.Voter) }); err != nil {
				return err
			}
			return firststart.Remove(d.cfg.DataDir)
		})
	}
	found := d.ticket.Found
	if found == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, foundingTimeout)
	defer cancel()
	err := d.retryFirstStart(ctx, func() error {
		if err := d.hasView(ctx); err != nil || !found.Adopt || d.backend.View().Generation > found.Generation {
			return err
		}
		plan, err := d.recovery("adopted from a standalone daemon").Run(ctx)
		if err != nil {
			return err
		}
		return d.audit.Record(ctx, cluster.AuditRecord{
			Actor: firstStartActor, Action: dbrecovery.Action, Target: "postgresql", Outcome: "accepted", Detail: plan.Detail(),
		})
	})
	if err != nil {
		return err
	}
	return firststart.Remove(d.cfg.DataDir)
}

var errNotJoined = errors.New("this node has not joined yet")

func (d *Daemon) takeSeat(ctx context.Context, voter bool) error {
	m, known := d.backend.View().Member(d.self.Node)
	switch {
	case !known || m.State == fsm.Joining:
		return errNotJoined
	case !voter || m.Role != fsm.Learner:
		return nil
	}
	_, err := d.members.Promote(ctx, membership.PromoteRequest{Node: d.self.Node.String()}, firstStartActor)
	return err
}

// retryFirstStart repeats step until it succeeds. It waits longer after each refusal, since each is audited.
func (d *Daemon) retryFirstStart(ctx context.Context, step func() error) error {
	for refusals := 0; ; {
		err := step()
		if err == nil {
			return nil
		}
		if !errors.Is(err, errNotJoined) && !errors.Is(err, errNoView) {
			d.log.Info("first start: not done yet", "error", err)
			refusals++
		}
		if ended := backoff.Sleep(ctx, backoff.Delay(refusals, firstStartRetry, 30*time.Second)); ended != nil {
			return errors.Join(err, ended)
		}
	}
}
