// This file gathers the facts of a move. It changes nothing.

package replicate

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	secrets "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// facts holds everything that the plan depends on.
type facts struct {
	Options
	database     model.Environment
	applications []application
	hosts        []model.Host
	record       record
	source       source
	server       server
	admin        url.URL
	authority    string
	// proxy is the URL at which applications reach Patroni, or nil for a managed server.
	proxy *url.URL
}

// application is an environment that has the database under uses.
type application struct {
	model.Environment
	// urls holds its secrets with a URL of the old server. It is nil if they cannot be read.
	urls   map[string]*url.URL
	stored []string // the names of its stored secrets
	// readFailure says why the secrets were not read, unless the image has no sh.
	readFailure error
}

func (s *session) observe(ctx context.Context) (f facts, err error) {
	f = facts{Options: s.Options, admin: s.target.admin, authority: s.target.authority}
	if s.Patroni != nil {
		if f.proxy, err = url.Parse(s.Patroni.ApplicationURL("role", "")); err != nil {
			return f, err
		}
	}
	if f.database, err = s.fleet.Read(ctx, s.Environment); err != nil {
		return f, err
	}
	if err := s.readRecord(ctx); err != nil {
		return f, err
	}
	f.record = s.record
	if f.database.Settings.External != nil {
		all, err := s.fleet.List(ctx)
		for _, e := range all {
			if envops.Uses(e, s.Environment) {
				f.applications = append(f.applications, application{Environment: e})
			}
		}
		return f, err
	}
	if f.checkDatabase() != nil { // The plan needs nothing else.
		return f, nil
	}
	if f.applications, err = s.observeApplications(ctx, f.database); err != nil {
		return f, err
	}
	hosts, err := envops.Ask(ctx, s.API.Hosts)
	if err != nil {
		return f, err
	}
	f.hosts = hosts.Hosts
	if f.source, err = s.old.inspect(ctx, cmp.Or(s.Database, cmp.Or(f.namedDatabases()...))); err != nil {
		return f, err
	}
	if f.server, err = s.target.inspect(ctx, f.record.role, f.source); err != nil {
		return f, err
	}
	if plan, refusal := decide(f); refusal == nil {
		err = s.askDaemon(ctx, plan)
	}
	return f, err
}

func (s *session) observeApplications(
	ctx context.Context, database model.Environment,
) (found []application, err error) {
	all, err := s.fleet.List(ctx)
	if err != nil {
		return nil, err
	}
	for _, e := range all {
		if !envops.Uses(e, database.Name) {
			continue
		}
		var a application
		if a.Environment, err = s.fleet.Read(ctx, e.Name); err != nil {
			return nil, err
		}
		list, err := envops.Ask(ctx, func(ctx context.Context) (secrets.List, error) {
			return s.API.Secrets(ctx, secrets.Scope{Environment: e.Name})
		})
		if err != nil {
			return nil, err
		}
		for _, secret := range list.Secrets {
			a.stored = append(a.stored, secret.Name)
		}
		if a.Live != nil {
			if a.Secrets == nil { // A stopped environment does not say which of its secrets it gets.
				a.Secrets = a.stored
			}
			if urls, err := s.old.readURLs(ctx, a.Environment, database); err == nil {
				a.urls = urls
			} else if !errors.Is(err, ErrNoProgram) {
				a.readFailure = err
			}
		}
		found = append(found, a)
	}
	return found, ctx.Err()
}

// namedDatabases lists the databases that the applications' URLs name. That of DATABASE_URL comes first.
func (f facts) namedDatabases() (names []string) {
	for _, a := range f.applications {
		for _, secret := range slices.Sorted(maps.Keys(a.urls)) {
			if secret == urlSecret {
				names = slices.Insert(names, 0, databaseOf(a.urls[secret]))
			} else {
				names = append(names, databaseOf(a.urls[secret]))
			}
		}
	}
	return names
}

func databaseOf(u *url.URL) string {
	return cmp.Or(strings.TrimPrefix(u.Path, "/"), u.User.Username())
}

// askDaemon makes sure that the daemon would accept the switch, and the requests that follow it.
func (s *session) askDaemon(ctx context.Context, p Plan) error {
	change := p.change(p.facts.database)
	change.DryRun = true
	if _, err := envops.Ask(ctx, func(ctx context.Context) (model.Environment, error) {
		return s.API.ChangeEnvironment(ctx, change)
	}); err != nil {
		return err
	}
	if s.Version != "" {
		if _, err := envops.Ask(ctx, func(ctx context.Context) (model.Plan, error) {
			return s.API.PlanRollout(ctx, s.Environment, model.RolloutRequest{Version: s.Version})
		}); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.urls)) {
		request := model.VariableRequest{Secrets: p.urls[name], DiscardUnkept: true, DryRun: true}
		if _, err := envops.Ask(ctx, func(ctx context.Context) (model.VariableChange, error) {
			return s.API.ChangeVariables(ctx, rand.Text(), name, request)
		}); err != nil {
			return err
		}
	}
	return nil
}
