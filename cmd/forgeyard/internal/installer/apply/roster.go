// This file changes the fleet's lists of members, agents, hosts and revoked certificates.

package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
)

type roster struct{ fleet installer.Fleet }

// leave takes a daemon out of the cluster.
func (ro roster) leave(ctx context.Context, host string, lost bool) error {
	ro.fleet.Note("%s: leaving the cluster", host)
	// Retry for a while, because the cluster needs time to notice that a daemon has died, and to elect a new leader.
	err := envops.Until(ctx, installer.SpareWithin, installer.PollEvery, func() (bool, error) {
		row, _, err := ro.fleet.Member(ctx, host, ro.fleet.Folder.Hosts)
		if err == nil && !row.Node.IsZero() {
			id := row.Node.String()
			removal := model.MemberRequest{Node: id, Confirm: id, Force: lost, Reason: "forgeyard fleet remove"}
			_, err = installer.Call1(ctx, ro.fleet, installer.API.RemoveMember, removal)
		}
		return false, err
	})
	if err != nil && lost {
		ro.fleet.Note("removing a daemon needs a quorum; %s", plan.RecoveryAdvice)
	}
	return err
}

func (ro roster) revoke(ctx context.Context, host string, r setup.Role) error {
	request, err := ro.fleet.Folder.Certificates().Revocation(host, r, "forgeyard fleet remove")
	if len(request.Certificates) > 0 {
		_, err = installer.Call1(ctx, ro.fleet, installer.API.Revoke, request)
	}
	if err != nil {
		return plan.ErrBlocked.Because("the %s certificate of %s was not revoked, and still admits whoever has its key: %v", r.Kind(), host, err)
	}
	return nil
}

// completeVoters waits until the fleet has all its voters, and promotes a learner if a voter was removed.
func (ro roster) completeVoters(ctx context.Context, asked string) error {
	err := envops.Until(ctx, installer.ReadyWithin, installer.PollEvery, func() (bool, error) {
		_, all, err := ro.fleet.Member(ctx, asked, []string{asked})
		learners := slices.DeleteFunc(slices.Clone(all), func(m health.MemberRow) bool { return m.Role != fsm.Learner })
		if err != nil || installer.CountVoters(all) >= ro.fleet.Folder.Voters() || len(learners) == 0 {
			return false, err
		}
		// Promote learners to voters in the order of fleet.yaml. The daemons use the same order when they ask to become voters.
		for _, host := range ro.fleet.Folder.Hosts {
			if row, _, _ := ro.fleet.Member(ctx, host, []string{asked}); row.Role == fsm.Learner {
				_, err = installer.Call1(ctx, ro.fleet, installer.API.PromoteMember, model.PromoteRequest{Node: row.Node.String()})
				return false, errors.Join(fmt.Errorf("only %d of %d daemons are voters", installer.CountVoters(all), ro.fleet.Folder.Voters()), err)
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
	_, err := installer.Call(ctx, ro.fleet, ro.fleet.Folder.Hosts, func(c installer.API, ctx context.Context) (secret.Trust, error) {
		return c.TrustAgent(ctx, setup.TrustedAgent.ID(ro.fleet.Folder.NameOf(host)), secret.TrustRequest{Trusted: trusted})
	})
	return err
}

// trust tells the daemons to trust the agent that was installed as the machine's trusted agent.
func (ro roster) trust(ctx context.Context, host string) error {
	if agent, err := installer.Call1(ctx, ro.fleet, installer.API.Agent, setup.TrustedAgent.ID(ro.fleet.Folder.NameOf(host))); err == nil && agent.Trusted {
		return nil
	}
	return ro.setTrust(ctx, host, true)
}

func (ro roster) distrust(ctx context.Context, host string) error {
	if err := ro.setTrust(ctx, host, false); err != nil {
		return fmt.Errorf("%s: the machine's agent is still trusted, because withdrawing its trust failed: %w", host, err)
	}
	return nil
}
