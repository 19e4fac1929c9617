// This file handles the first start of a node that `forgeyard init` has prepared. A ticket file tells the node to
// create or join the cluster, so no flags are needed.

package daemon

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/dbrecovery"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	firstStartActor = "first-start" // the user name under which the first start appears in the audit log
	firstStartRetry = 250 * time.Millisecond
	foundingTimeout = 30 * time.Second
)

var errTicketUsed = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-INIT-004", Message: "the database has been used since this node was told to create the cluster",
	Hint: "if the cluster exists, add this machine as a new node; if a standalone daemon ran again, stop it and repeat forgeyard init --adopt",
}

// readTicket reads the ticket file in which `forgeyard init` has recorded whether to create or join a cluster. It
// returns the ticket and the equivalent Start options. If flags were given, they take precedence and the ticket is
// ignored.
func readTicket(ctx context.Context, p *process, db *database, start Start) (firststart.Ticket, Start, error) {
	if !p.distributed() || start != (Start{}) {
		return firststart.Ticket{}, start, nil
	}
	ticket, err := firststart.Read(p.cfg.DataDir)
	if err != nil {
		return ticket, start, err
	}
	if ticket.Join != nil {
		start.Token = ticket.Join.Token
	}
	found := ticket.Found
	if found == nil || raftnode.HadState(p.cfg.IdentityDir()) {
		return ticket, start, nil
	}
	ctx, cancel := context.WithTimeout(ctx, foundingTimeout)
	defer cancel()
	state, err := db.store.Inspect(ctx)
	if err != nil {
		return ticket, start, err
	}
	if state.Generation != found.Generation || state.HighestEpoch != found.Epoch {
		return ticket, start, errTicketUsed
	}
	start.Bootstrap = true
	return ticket, start, nil
}

// useTicket completes a node's first start, following the ticket file that `forgeyard init` wrote. If the node takes
// over a standalone daemon's database, the takeover finishes before any role starts. The takeover raises the generation,
// because the new cluster counts its epochs from 1 and must still outrank the epochs stored in that database.
func useTicket(ctx context.Context, c *consensus, recovery dbrecovery.Recovery, ticket firststart.Ticket) error {
	if join := ticket.Join; join != nil {
		c.life.background("first-start", func(ctx context.Context) error {
			if err := retryFirstStart(ctx, c.log, func() error { return finishJoining(ctx, c, join.Voter) }); err != nil {
				return err
			}
			return firststart.Remove(c.cfg.DataDir)
		})
	}
	found := ticket.Found
	if found == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, foundingTimeout)
	defer cancel()
	err := retryFirstStart(ctx, c.log, func() error {
		if err := c.hasView(ctx); err != nil || !found.Adopt || c.backend.View().Generation > found.Generation {
			return err
		}
		recovery.Reason = "adopted from a standalone daemon"
		plan, err := recovery.Run(ctx)
		if err != nil {
			return err
		}
		return c.audit.Record(ctx, cluster.AuditRecord{
			Actor: firstStartActor, Action: dbrecovery.Action, Target: "postgresql", Outcome: "accepted", Detail: plan.Detail(),
		})
	})
	if err != nil {
		return err
	}
	return firststart.Remove(c.cfg.DataDir)
}

var errNotJoined = errors.New("this node has not joined the cluster yet")

// finishJoining waits until this node has joined the cluster, and then promotes it if it should be a voter.
func finishJoining(ctx context.Context, c *consensus, voter bool) error {
	m, known := c.backend.View().Member(c.self.Node)
	switch {
	case !known || m.State == fsm.Joining:
		return errNotJoined
	case !voter || m.Role != fsm.Learner:
		return nil
	}
	_, err := c.members.Promote(ctx, model.PromoteRequest{Node: c.self.Node.String()}, firstStartActor)
	return err
}

// retryFirstStart retries a step of a daemon's first-time setup until it succeeds. It backs off when
// the cluster refuses the step, because each refusal adds a record to the audit log.
func retryFirstStart(ctx context.Context, log *slog.Logger, step func() error) error {
	for refusals := 0; ; {
		err := step()
		if err == nil {
			return nil
		}
		if !errors.Is(err, errNotJoined) && !errors.Is(err, errNoView) {
			log.Info("the setup at this daemon's first start has not finished yet", "error", err)
			refusals++
		}
		if ended := backoff.Sleep(ctx, backoff.Delay(refusals, firstStartRetry, 30*time.Second)); ended != nil {
			return errors.Join(err, ended)
		}
	}
}
