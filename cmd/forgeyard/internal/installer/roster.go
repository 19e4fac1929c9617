// This file changes the fleet's lists of members, agents, hosts and revoked certificates.

package installer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
)

// forgetWithin is how long to wait for the fleet to notice that an agent is gone. It exceeds the time after which a silent agent counts as disconnected.
const forgetWithin = 45 * time.Second

type roster struct{ in Installer }

// leave takes a daemon out of the cluster.
func (ro roster) leave(ctx context.Context, host string, lost bool) error {
	ro.in.Note("%s: leaving the cluster", host)
	// Retry for a while, because the cluster needs time to notice that a daemon has died, and to elect a new leader.
	err := poll(ctx, spareWithin, func() (bool, error) {
		row, _, err := ro.in.member(ctx, host, ro.in.Folder.Hosts)
		if err == nil && !row.Node.IsZero() {
			id := row.Node.String()
			_, err = call1(ctx, ro.in, API.RemoveMember, model.MemberRequest{Node: id, Confirm: id, Force: lost, Reason: "forgeyard fleet remove"})
		}
		return false, err
	})
	if err != nil && lost {
		ro.in.Note("removing a daemon needs a quorum; %s", plan.RecoveryAdvice)
	}
	return err
}

func (ro roster) revoke(ctx context.Context, host string, r setup.Role) error {
	request, err := ro.in.Folder.Certificates().Revocation(host, r, "forgeyard fleet remove")
	if len(request.Certificates) > 0 {
		_, err = call1(ctx, ro.in, API.Revoke, request)
	}
	if err != nil {
		return plan.ErrBlocked.Because("the %s certificate of %s was not revoked, and still admits whoever has its key: %v", r.Kind(), host, err)
	}
	return nil
}

// unlist removes an agent or a host from the daemons' records through the API. It retries until the daemons have noticed that it has disconnected.
func (ro roster) unlist(ctx context.Context, name string, r setup.Role) error {
	err := poll(ctx, forgetWithin, func() (_ bool, err error) {
		switch r {
		case setup.Agent, setup.TrustedAgent:
			_, err = call(ctx, ro.in, ro.in.Folder.Hosts, func(c API, ctx context.Context) (runner.AgentDocument, error) {
				return c.RemoveAgent(ctx, r.ID(name), runner.AgentRequest{})
			})
		case setup.DeployHost:
			_, err = call1(ctx, ro.in, API.RemoveHost, setup.Label(name))
		}
		if isMissing(err) {
			return true, nil
		}
		return false, err
	})
	if err != nil {
		return fmt.Errorf("the fleet still lists %s, because its removal failed: %w", name, err)
	}
	return nil
}

// completeVoters waits until the fleet has all its voters, and promotes a learner if a voter was removed.
func (ro roster) completeVoters(ctx context.Context, asked string) error {
	err := poll(ctx, readyWithin, func() (bool, error) {
		_, all, err := ro.in.member(ctx, asked, []string{asked})
		learners := slices.DeleteFunc(slices.Clone(all), func(m health.MemberRow) bool { return m.Role != fsm.Learner })
		if err != nil || countVoters(all) >= ro.in.Folder.Voters() || len(learners) == 0 {
			return false, err
		}
		// Promote learners to voters in the order of fleet.yaml. The daemons use the same order when they ask to become voters.
		for _, host := range ro.in.Folder.Hosts {
			if row, _, _ := ro.in.member(ctx, host, []string{asked}); row.Role == fsm.Learner {
				_, err = call1(ctx, ro.in, API.PromoteMember, model.PromoteRequest{Node: row.Node.String()})
				return false, errors.Join(fmt.Errorf("only %d of %d daemons are voters", countVoters(all), ro.in.Folder.Voters()), err)
			}
		}
		return false, nil
	})
	if err != nil && ctx.Err() == nil {
		return plan.ErrBlocked.Because("%v", err)
	}
	return err
}

func (ro roster) setTrust(ctx context.Context, host string, trusted bool) error {
	_, err := call(ctx, ro.in, ro.in.Folder.Hosts, func(c API, ctx context.Context) (secret.Trust, error) {
		return c.TrustAgent(ctx, setup.TrustedAgent.ID(ro.in.Folder.NameOf(host)), secret.TrustRequest{Trusted: trusted})
	})
	return err
}

// trust tells the daemons to trust the agent that was installed as the machine's trusted agent. If the
// fleet's feature version is too old for that, it only prints a note, which quiet suppresses.
func (ro roster) trust(ctx context.Context, host string, quiet bool) error {
	if agent, err := call1(ctx, ro.in, API.Agent, setup.TrustedAgent.ID(ro.in.Folder.NameOf(host))); err == nil && agent.Trusted {
		return nil
	}
	switch err := ro.in.SecretsActive(ctx); {
	case err == nil:
		return ro.setTrust(ctx, host, true)
	case !errors.Is(err, cluster.ErrFeature):
		return err
	case !quiet:
		ro.in.Note("%s: the agent that is meant for trusted builds is not trusted yet; repeat this command after forgeyard cluster activate", host)
	}
	return nil
}

func (ro roster) distrust(ctx context.Context, host string) error {
	if err := ro.setTrust(ctx, host, false); err != nil {
		return fmt.Errorf("%s: the machine's agent is still trusted, because withdrawing its trust failed: %w", host, err)
	}
	return nil
}
