// This file adds modules to the daemon. Forgeyard's subsystems and an embedder's are added in the same way.

package daemon

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These types are defined and documented in package module.
type (
	Module    = module.Module
	Host      = module.Host
	NewModule = module.New
)

// moduleSet collects the modules of a starting daemon.
type moduleSet struct {
	life     *lifetime
	backend  cluster.Backend
	migrator *store.Store // nil if the setting postgres.owner is empty, in which case migrations are skipped
	modules  []Module
}

// addEmbedded creates, validates and adds an embedder's modules.
func (s *moduleSet) addEmbedded(host Host, constructors []NewModule) error {
	for _, newModule := range constructors {
		m, err := newModule(host)
		if err != nil {
			return err
		}
		if err := s.checkModule(m); err != nil {
			return err
		}
		if m.Role != nil && m.Role.Raise == nil {
			role := *m.Role
			role.Raise = host.Store.RaiseFence
			m.Role = &role
		}
		s.add(m)
	}
	return nil
}

var roleName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9]{0,31}$`)

// checkModule rejects an embedder's module if one of its names is malformed or already in use.
func (s *moduleSet) checkModule(m Module) error {
	if m.Name == "" || slices.ContainsFunc(s.modules, func(other Module) bool { return other.Name == m.Name }) {
		return fmt.Errorf("module %q must have a unique, non-empty name", m.Name)
	}
	for _, p := range m.Permissions {
		if !p.Custom() {
			return fmt.Errorf("module %s: the permission %q must be AREA.VERB in lower case, in an area that Forgeyard does not use", m.Name, p)
		}
	}
	if m.RoleName == "" {
		return nil
	}
	if m.Role == nil || !m.Role.Role.Custom() || !roleName.MatchString(m.RoleName) {
		return fmt.Errorf("module %s: the role name %q needs a role number of at least %d, and must match %s",
			m.Name, m.RoleName, fsm.FirstCustomRole, roleName)
	}
	names := roleNames(s.modules)
	for r := range fsm.FirstCustomRole {
		names[r] = r.String()
	}
	for _, name := range names {
		if strings.EqualFold(name, m.RoleName) {
			return fmt.Errorf("module %s: another role is named %s", m.Name, name)
		}
	}
	return nil
}

// add makes a module part of the daemon and starts its background work. Its services wait for the floor.
func (s *moduleSet) add(m Module) {
	m.Services = slices.Clone(m.Services)
	for i, service := range m.Services {
		m.Services[i] = aboveFloor(s.backend, service)
	}
	s.addToCluster(m)
}

// addToCluster is like add, for a module that the cluster itself needs. Its services also run below the floor.
func (s *moduleSet) addToCluster(m Module) {
	if m.Migrations != nil && s.migrator != nil {
		m = s.withMigrations(m)
	}
	if m.Close != nil {
		s.life.onStop("module "+m.Name, m.Close)
	}
	for _, work := range m.Background {
		s.life.background(m.Name+"."+work.Name, work.Run)
	}
	s.modules = append(s.modules, m)
}

var errNotMigrated = errors.New("the module's migrations have not been applied yet")

// withMigrations applies a module's migrations in the background, because PostgreSQL may be unavailable. Until they are
// applied, the daemon is not ready and the module's role waits.
func (s *moduleSet) withMigrations(m Module) Module {
	applied := make(chan struct{})
	set := migrations.Module{Name: m.Name, Files: m.Migrations}
	s.life.background(m.Name+"-migrations", func(ctx context.Context) error {
		for {
			try, cancel := context.WithTimeout(ctx, laterTry)
			err := s.migrator.MigrateWith(try, set)
			cancel()
			actors.Report(ctx, err)
			if err == nil {
				close(applied)
				return nil
			}
			s.life.log.Warn("a module's migrations failed and will be retried", "module", set.Name, "error", err)
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(retryEvery):
			}
		}
	})
	m.Checks = append(m.Checks, server.Check{Name: m.Name + "-schema", Ask: func(context.Context) error {
		select {
		case <-applied:
			return nil
		default:
			return errNotMigrated
		}
	}})
	if m.Role != nil {
		role, raise := *m.Role, m.Role.Raise
		role.Raise = func(ctx context.Context, g cluster.RoleGuard) error {
			select {
			case <-applied:
				return raise(ctx, g)
			case <-ctx.Done():
				return errors.Join(errNotMigrated, ctx.Err())
			}
		}
		m.Role = &role
	}
	return m
}

// fromModules calls list for every module, and concatenates the results.
func fromModules[T any](modules []Module, list func(Module) []T) []T {
	var all []T
	for _, m := range modules {
		all = append(all, list(m)...)
	}
	return all
}

// roleNames returns the names that embedders have given their roles.
func roleNames(modules []Module) map[fsm.Role]string {
	names := map[fsm.Role]string{}
	for _, m := range modules {
		if m.RoleName != "" {
			names[m.Role.Role] = m.RoleName
		}
	}
	return names
}

// customPermissions returns the permissions that modules have added.
func customPermissions(modules []Module) []access.Permission {
	return fromModules(modules, func(m Module) []access.Permission { return m.Permissions })
}
