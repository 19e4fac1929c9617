// Package spread lets the environments of a fleet's first server run on the hosts that were added without labels.
// An environment that would fail there gets that server as its home first.
//
// This file carries the decision out.
package spread

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// API is the part of client.Client that this package uses.
type API interface {
	envops.API
	ChangeEnvironment(context.Context, service.SettingsChange) (service.Environment, error)
	Hosts(context.Context) (service.HostList, error)
	LabelHost(context.Context, string, service.LabelRequest) (service.Host, error)
}

// Hosts gives each of the machines that has no labels those of the fleet's first server, unless an environment would
// break. It waits until those hosts serve. It may be repeated, and takes no lock.
func Hosts(ctx context.Context, fleet installer.Fleet, machines []string) (result Result, err error) {
	isNamed := func(name string) bool {
		return slices.ContainsFunc(machines, func(machine string) bool { return fleet.HostName(machine) == name })
	}
	err = fleet.WithSession(func(s installer.Session) error {
		named := spreader{api: s.API, Fleet: s.Fleet, mayLabel: isNamed}
		result, err = named.run(ctx, fleet.HostName(fleet.Folder.Hosts[0]))
		return err
	})
	return result, err
}

// From is like Hosts for a caller without the fleet's folder. It copies the labels of the host named first to each
// host without any.
func From(ctx context.Context, api API, first string, note envops.Note) (Result, error) {
	s := spreader{api: api, Fleet: envops.New(api, note), mayLabel: func(string) bool { return true }}
	return s.run(ctx, first)
}

func (s *spreader) run(ctx context.Context, first string) (Result, error) {
	err := operation.Operation[plan, plan]{
		Observe: func(ctx context.Context) (plan, error) { return s.observe(ctx, first) },
		Plan:    func(p plan) (plan, error) { return p, nil },
		Steps:   s.steps,
	}.Run(ctx)
	return s.result, err
}

type spreader struct {
	envops.Fleet
	api      API
	mayLabel func(host string) bool
	served   []string // the environments that worked beforehand
	result   Result
}

func (s *spreader) observe(ctx context.Context, first string) (plan, error) {
	environments, err := s.Settle(ctx)
	if err != nil {
		return plan{}, err
	}
	for i, e := range environments { // A list omits the secrets, by which a server is recognized.
		if environments[i], err = s.Read(ctx, e.Name); err != nil {
			return plan{}, err
		}
		if envops.IsServed(environments[i]) {
			s.served = append(s.served, e.Name)
		}
	}
	list, err := envops.Ask(ctx, s.api.Hosts)
	isLeftAlone := func(h service.Host) bool { return len(h.Labels) == 0 && !s.mayLabel(h.Name) }
	return decide(first, slices.DeleteFunc(list.Hosts, isLeftAlone), environments), err
}

func (s *spreader) steps(p plan) []operation.Step {
	var steps operation.Steps
	s.result = p.Result
	steps.AddEach("choose-home", p.pins, func(ctx context.Context, name string) error {
		return s.SetHome(ctx, name, service.HomeRequest{Host: p.first.Name})
	})
	steps.AddEach("allow-absent", p.Changed, s.allowAbsent)
	steps.AddEach("label", p.Labelled, func(ctx context.Context, host string) error {
		_, err := envops.Ask(ctx, func(ctx context.Context) (service.Host, error) {
			return s.api.LabelHost(ctx, host, service.LabelRequest{Add: p.first.Labels})
		})
		return err
	})
	steps.AddEach("await-hosts", p.Everywhere, s.awaitHosts)
	return steps
}

func (s *spreader) allowAbsent(ctx context.Context, name string) error {
	e, err := s.Read(ctx, name)
	if err != nil {
		return err
	}
	e.Settings.Rollout.Absent = max(1, e.Settings.Rollout.Absent)
	_, err = envops.Ask(ctx, func(ctx context.Context) (service.Environment, error) {
		return s.api.ChangeEnvironment(ctx, service.SettingsChange{Settings: e.Settings, Expect: &e.SettingsDigest})
	})
	return err
}

func (s *spreader) awaitHosts(ctx context.Context, name string) error {
	if !slices.Contains(s.served, name) {
		return nil
	}
	lags := func(h service.HostStatus) bool { return envops.IsAvailable(h) && !envops.Serves(h) }
	_, err := s.AwaitStart(ctx, name, func(e service.Environment) bool { return !slices.ContainsFunc(e.Hosts, lags) })
	if err == nil || ctx.Err() != nil {
		return err
	}
	return installer.ErrHost.Because("%s does not run on all its hosts: %v", name, s.WithWarning(ctx, name, err)).
		Hinted("correct the cause, and repeat the command; see: forgeyard env status %s", name)
}
