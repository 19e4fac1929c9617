// This file replaces a lost machine by an empty one.

package grow

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/patroni"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/survey"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// replacer runs the steps of one replacement.
type replacer struct {
	Command
	plan   Succession
	record setup.Replacement
}

// PlanReplacement returns what Replace would do.
func (c Command) PlanReplacement(ctx context.Context, lost, successor string) (Succession, error) {
	return (&replacer{Command: c}).operation(lost, successor).Decide(ctx)
}

// Replace removes a lost machine, and installs its successor, which may have the same name.
func (c Command) Replace(
	ctx context.Context, lost, successor string, confirm func(context.Context, Succession) error,
) (Succession, error) {
	r := &replacer{Command: c}
	r.Fleet = c.Fleet.Locked()
	replacement := r.operation(lost, successor)
	replacement.Lock, replacement.Confirm = c.Fleet.Lock, confirm
	err := replacement.Run(ctx)
	return r.plan, err
}

func (r *replacer) operation(lost, successor string) operation.Operation[loss, Succession] {
	return operation.Operation[loss, Succession]{
		Observe: func(ctx context.Context) (loss, error) { return r.observe(ctx, lost, successor) },
		Plan:    decideSuccession,
		Steps:   r.steps,
		Note:    r.Fleet.Note,
	}
}

func (r *replacer) steps(s Succession) []operation.Step {
	r.plan, r.record = s, s.loss.Record
	r.record.Address = s.Address
	var steps operation.Steps
	steps.Add("record-replacement", "", func(context.Context) error {
		return r.Fleet.Folder.SaveReplacement(&r.record)
	})
	steps = append(steps, installSteps(r.Fleet, []survey.Machine{s.loss.successor()}, s.needs)...)
	steps.AddIf(!r.record.Removed, "remove-machine", "", r.remove)
	steps.AddIf(s.Address.IsValid(), "add-standby", "", func(ctx context.Context) error {
		r.Fleet.Note("%s: joining etcd, and copying the databases", s.Successor)
		return r.setMembers(ctx, s.needs.Network, s.needs.Patroni)
	})
	steps.Add("add-machine", "", r.add)
	steps.Add("update-proxies", "", r.UpdatePatroni)
	steps.Add("give-address", "", func(ctx context.Context) error { return r.giveAddresses(ctx, s.needs.Addresses) })
	steps.AddIf(s.Labels != nil, "label", "", func(ctx context.Context) error {
		_, err := installer.Label(ctx, r.Fleet, []string{s.Successor}, s.Labels)
		return err
	})
	steps.AddIf(r.record.Homes != nil, "restore-homes", "", r.restoreHomes)
	steps.AddIf(s.Labels != nil, "await-environments", "", r.awaitEnvironments)
	steps.AddIf(r.Fleet.Folder.Backup().HasRecoveryFile(), "back-up", "", r.takeBackup)
	steps.Add("end-replacement", "", func(context.Context) error { return r.Fleet.Folder.EndReplacement() })
	return steps
}

func (r *replacer) remove(ctx context.Context) error {
	if slices.Contains(r.Fleet.Folder.Machines(), r.record.Lost) {
		if err := r.machines().Remove(ctx, r.record.Lost, true); err != nil {
			return err
		}
	}
	r.record.Removed = true
	if err := r.Fleet.Folder.SaveReplacement(&r.record); err != nil {
		return err
	}
	return r.reopen()
}

func (r *replacer) add(ctx context.Context) error {
	successor := []string{r.record.Successor}
	if !slices.Contains(r.Fleet.Folder.Machines(), r.record.Successor) {
		if done, err := r.Fleet.Folder.Reinstate(r.record); err != nil {
			return err
		} else if !done {
			r.Fleet.Note("note: fleet.yaml has been edited since %s was removed, so %s gets only its roles and labels",
				r.record.Lost, r.record.Successor)
		}
		if err := r.reopen(); err != nil {
			return err
		}
	}
	var more setup.Fleet
	lists := map[setup.Role]*[]string{
		setup.Daemon: &more.Hosts, setup.Agent: &more.Agents, setup.TrustedAgent: &more.TrustedAgents,
		setup.DeployHost: &more.DeployHosts,
	}
	for _, role := range r.record.Roles {
		*lists[role] = successor
	}
	if _, err := r.machines().ApplyAll(ctx, more); err != nil {
		return err
	}
	return r.reopen()
}

// awaitEnvironments waits until the successor serves what the other hosts serve.
func (r *replacer) awaitEnvironments(ctx context.Context) error {
	name := r.Fleet.HostName(r.record.Successor)
	return r.Fleet.WithSession(func(s installer.Session) error {
		environments, err := s.List(ctx)
		for _, e := range environments {
			servesElsewhere := func(h service.HostStatus) bool { return h.Name != name && envops.Serves(h) }
			_, runsHere := installer.HostStatus(e, name)
			if !runsHere || !slices.ContainsFunc(e.Hosts, servesElsewhere) {
				continue
			}
			_, err := s.AwaitStart(ctx, e.Name, func(e service.Environment) bool {
				h, _ := installer.HostStatus(e, name)
				return envops.Serves(h)
			})
			if err != nil && ctx.Err() == nil {
				return installer.ErrHost.Because("%s does not run on %s: %v", e.Name, name, err).
					Hinted("correct the cause, and repeat the command; see: forgeyard env status %s", e.Name)
			}
		}
		return errors.Join(err, ctx.Err())
	})
}

func (r *replacer) observe(ctx context.Context, lost, successor string) (l loss, err error) {
	folder := r.Fleet.Folder
	l = loss{Listed: folder.Machines(), ListenAddress: folder.ListenAddress(lost)}
	l.Now = time.Now()
	earlier, err := folder.Replacement()
	if err != nil {
		return l, err
	}
	wanted := setup.Replacement{Lost: lost, Successor: successor, Roles: folder.Installed(lost)}
	wanted.HostName = r.Fleet.HostName(lost)
	wanted.SharesAddress = !folder.LacksPrivateAddress(lost) || !slices.Contains(l.Listed, lost)
	if err := l.resume(earlier, wanted); err != nil {
		return l, err
	}
	if p, exists := folder.Patroni(); exists {
		l.Patroni = p
		if l.Authority, err = survey.AuthorityOf(p); err != nil {
			return l, err
		}
	}
	isNamed := func(host string) bool { return host == lost || host == successor }
	others := slices.DeleteFunc(slices.Clone(folder.Hosts), isNamed)
	var unanswered error
	if l.Record.Roles == nil { // forgeyard fleet remove has left only its place in Patroni.
		l.Record.Roles = []setup.Role{setup.Daemon, setup.DeployHost}
		var neighbour service.Host
		neighbour, unanswered = r.Fleet.Link(ctx, r.Fleet.HostName(folder.Hosts[0]))
		l.Record.Labels = neighbour.Labels
	}
	unanswered = errors.Join(unanswered, r.askFleet(ctx, &l, others))
	if l.memberAddress().IsValid() {
		view := patroni.Cluster{Fleet: r.Fleet, Patroni: l.Patroni}.View(ctx, others)
		if !l.IsBegun && view.Lists(l.memberAddress().String()) {
			l.Answers = append(l.Answers, "Patroni")
		}
		l.HasPrimary = view.Primary() != ""
	}
	if err := l.check(); err != nil {
		return l, errors.Join(ctx.Err(), err)
	}
	if unanswered != nil {
		return l, unanswered
	}
	if err := r.checkFolder(ctx, others); err != nil {
		return l, err
	}
	if l.Placement, err = r.Data.Place(ctx, setup.Database{}, folder); err != nil {
		return l, err
	}
	l.Surveyed = survey.Look(ctx, r.Fleet, append(others, successor))
	needs, _ := l.needs() // decideSuccession reports a missing address.
	l.Replies = survey.Knock(ctx, r.Fleet, l.Surveyed, needs)
	return l, ctx.Err()
}

// askFleet adds what the other daemons know. It returns an error if the lost machine's labels or volumes are
// unknown. Without a list of the members, check finds no quorum.
func (r *replacer) askFleet(ctx context.Context, l *loss, others []string) error {
	if len(others) == 0 {
		return nil
	}
	lost := l.Record.Lost
	list, _ := installer.Call(ctx, r.Fleet, others, installer.API.Members)
	for _, m := range list.Members {
		if m.Role == fsm.Voter && m.State != fsm.Removed {
			l.Voters++
			if m.Health == health.MemberHealthy {
				l.Healthy++
			}
		}
	}
	if l.Record.Removed {
		return nil
	}
	asked := r.Fleet
	asked.Folder.Hosts = others
	name := r.Fleet.HostName(lost)
	// A machine that forgeyard fleet remove has taken out is still the home of its environments.
	unlisted := l.noteHomes(ctx, asked, name)
	if !slices.Contains(l.Listed, lost) {
		return unlisted
	}
	if row, _, _ := r.Fleet.Member(ctx, lost, others); row.Health == health.MemberHealthy {
		l.Answers = append(l.Answers, "daemon")
	}
	link, unlinked := asked.Link(ctx, name)
	if link.Present {
		l.Answers = append(l.Answers, "host")
	}
	m := r.Fleet.Identify(lost)
	if r.Fleet.Inspect(ctx, &m); m.IsOurs() {
		l.Answers = append(l.Answers, "ssh")
	}
	if len(link.Labels) > 0 {
		l.Record.Labels = link.Labels
	}
	return errors.Join(unlinked, unlisted)
}

// noteHomes adds the environments whose home is the given host.
func (l *loss) noteHomes(ctx context.Context, fleet installer.Fleet, name string) error {
	environments, err := installer.Call(ctx, fleet, fleet.Folder.Hosts, installer.API.Environments)
	for _, e := range environments.Environments {
		if e.Data == nil || e.Data.Home != name {
			continue
		}
		l.Homeless = append(l.Homeless, e)
		if !slices.Contains(l.Record.Homes, e.Name) {
			l.Record.Homes = append(l.Record.Homes, e.Name)
		}
	}
	return err
}
