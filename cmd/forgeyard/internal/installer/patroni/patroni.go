// Package patroni installs Debian's etcd, Patroni and HAProxy as the fleet's folder describes them, and keeps them
// up to date. It records no progress, because the machines show which steps remain.
//
// Failover is Patroni's alone: nothing here promotes a server, or stops one that has data.
package patroni

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pglogin"
	"github.com/forgeyard/forgeyard/migrations"
)

const (
	pollEvery = time.Second
	// etcdWithin is how long etcd may refuse a change of its members, as it does until all have been connected for
	// some seconds, and until a new one has caught up.
	etcdWithin = 2 * time.Minute
	// standbysWithin is how long the servers may take to stream, not counting the copy of the databases.
	standbysWithin = 5 * time.Minute
)

// Cluster changes the Patroni of a fleet. Its caller holds the fleet's lock.
type Cluster struct {
	Fleet   installer.Fleet
	Patroni setup.Patroni
	// BeforeUpdate, if set, is called before Update changes a machine.
	BeforeUpdate func(context.Context) error
}

// hosts lists the members, and then the other hosts, which need HAProxy.
func (c Cluster) hosts() []string {
	members := c.Patroni.Hosts()
	isMember := func(host string) bool { return slices.Contains(members, host) }
	return append(members, slices.DeleteFunc(slices.Clone(c.Fleet.Folder.DeployHosts), isMember)...)
}

func (c Cluster) operation(decide func(facts) (plan, error)) operation.Operation[facts, plan] {
	return operation.Operation[facts, plan]{
		Observe: func(ctx context.Context) (facts, error) { return c.observe(ctx, c.hosts()) },
		Plan:    decide,
		Show: func(p plan) error {
			for _, note := range p.Notes {
				c.Fleet.Note("note: %s", note)
			}
			return nil
		},
		Steps: func(p plan) (steps []operation.Step) {
			for _, s := range p.Steps {
				do := func(ctx context.Context) error { return c.do(ctx, s) }
				steps = append(steps, operation.Step{Name: s.Name, Target: s.Node.Host, Do: do})
			}
			return steps
		},
	}
}

// Pending describes what Update would do.
func (c Cluster) Pending(ctx context.Context) (notes []string, err error) {
	p, err := c.operation(planUpdate).Decide(ctx)
	for _, s := range p.Steps {
		switch s.Name {
		case configure:
			notes = append(notes, s.Node.Host+" gets new files for Patroni and HAProxy")
		case allowLog:
			notes = append(notes, "the fleet's backup gets Patroni's log, so that any moment can be restored, "+
				"and a mistake reverted")
		case share:
			notes = append(notes, "PostgreSQL gets the settings of "+c.Patroni.File())
		}
	}
	return append(notes, p.Notes...), err
}

// Update gives the machines that answer the folder's files and settings. It renews a certificate that is due.
func (c Cluster) Update(ctx context.Context) error {
	due, err := c.Patroni.CertificateIsDue()
	if err == nil && due {
		err = c.Patroni.RenewCertificate()
	}
	if err != nil {
		return err
	}
	o := c.operation(planUpdate)
	o.Confirm = func(ctx context.Context, p plan) error {
		if p.Steps == nil {
			return nil
		}
		c.Fleet.Note("updating Patroni and HAProxy")
		if c.BeforeUpdate == nil {
			return nil
		}
		return c.BeforeUpdate(ctx)
	}
	return o.Run(ctx)
}

func (c Cluster) settingMembers(mayFound bool) operation.Operation[facts, plan] {
	return c.operation(func(f facts) (plan, error) { return planMembers(f, mayFound) })
}

// Found creates the cluster, or completes it, and waits until each standby streams. The machines have the packages.
func (c Cluster) Found(ctx context.Context) error { return c.settingMembers(true).Run(ctx) }

// CheckFounding returns the error with which Found would refuse.
func (c Cluster) CheckFounding(ctx context.Context) error {
	_, err := c.settingMembers(true).Decide(ctx)
	return err
}

// SetMembers is like Found for a cluster that must have a quorum. It also removes the members that the folder lacks.
func (c Cluster) SetMembers(ctx context.Context) error { return c.settingMembers(false).Run(ctx) }

// Erase removes the cluster from a machine, with its data. It leaves a machine that has another cluster alone.
func (c Cluster) Erase(ctx context.Context, host string) error {
	authority, err := c.Patroni.AuthorityCertificate()
	if err != nil {
		return err
	}
	return c.change(ctx, host, nil, "erase", setup.Digest(authority))
}

func (c Cluster) change(ctx context.Context, host string, input io.Reader, args ...string) error {
	_, err := c.Fleet.Change(ctx, host, machine.Patroni, input, append([]string{c.Patroni.Name}, args...)...)
	return err
}

func (c Cluster) do(ctx context.Context, s step) error {
	n := s.Node
	switch s.Name {
	case installProxy:
		_, err := c.Fleet.Change(ctx, n.Host, machine.Packages, nil, "haproxy")
		return err
	case configure:
		return c.change(ctx, n.Host, bytes.NewReader(n.Files), "configure", setup.Digest(n.Files))
	case found, join:
		settings := page{Name: c.Patroni.Name, Address: n.Address, Addresses: s.Members, Joins: s.Name == join}
		return c.change(ctx, n.Host, bytes.NewReader(settings.render("etcd.env")), "start-etcd")
	case expel, admit, promote:
		return c.changeMember(ctx, s.Name, n.Address)
	case startEtcd:
		return c.change(ctx, n.Host, nil, "start", "etcd")
	case startPatroni:
		return c.change(ctx, n.Host, nil, "start", "patroni")
	case awaitStandbys:
		return c.awaitStandbys(ctx)
	case share:
		return c.shareSettings(ctx)
	case allowLog:
		return c.AllowLog(ctx)
	}
	return fmt.Errorf("unknown step: %s", s.Name)
}

// others lists the members, but not the one at an address, whose etcd may not answer.
func (c Cluster) others(address string) []string {
	return slices.DeleteFunc(c.Patroni.Hosts(), func(host string) bool {
		return c.Patroni.Machines[host].String() == address
	})
}

// changeMember reads the members before each attempt, because an attempt without an answer may have worked.
func (c Cluster) changeMember(ctx context.Context, change operation.Name, address string) error {
	err := envops.Until(ctx, etcdWithin, pollEvery, func() (bool, error) {
		v := c.View(ctx, c.others(address))
		if v.Through == "" {
			return false, errors.New("etcd has no quorum")
		}
		var args []string
		switch i := slices.IndexFunc(v.members, func(m member) bool { return m.address() == address }); {
		case change == admit && i < 0:
			args = []string{"member", "add", address, "--learner", "--peer-urls", peerURL(address)}
		case change == expel && i >= 0:
			args = []string{"member", "remove", strconv.FormatUint(v.members[i].ID, 16)}
		case change == promote && i >= 0 && v.members[i].IsLearner:
			args = []string{"member", "promote", strconv.FormatUint(v.members[i].ID, 16)}
		default:
			return true, nil
		}
		_, err := c.ask(ctx, v.Through, args...)
		return false, err
	})
	if err != nil && ctx.Err() == nil {
		return ErrCluster.Because("etcd has not changed its member %s: %v", address, err)
	}
	return ctx.Err()
}

func (c Cluster) awaitStandbys(ctx context.Context) error {
	for {
		var copying bool
		err := envops.Until(ctx, standbysWithin, pollEvery, func() (bool, error) {
			v := c.View(ctx, c.Patroni.Hosts())
			copying = slices.ContainsFunc(v.servers, func(s server) bool { return s.State == "creating replica" })
			return false, v.checkStandbys(c.Patroni)
		})
		switch {
		case err == nil, ctx.Err() != nil:
			return ctx.Err()
		case !copying:
			return ErrCluster.Because("PostgreSQL is not ready: %v", err)
		}
		c.Fleet.Note("a standby is still copying the databases")
	}
}

func (v View) checkStandbys(p setup.Patroni) error {
	switch {
	case v.Through == "":
		return errors.New("etcd has no quorum")
	case v.Primary() == "":
		return errors.New("no server is the primary")
	}
	for _, host := range p.Hosts() {
		address := p.Machines[host].String()
		if address != v.Primary() && v.server(address).State != "streaming" {
			return fmt.Errorf("the standby on %s does not stream", host)
		}
	}
	return nil
}

func (c Cluster) shareSettings(ctx context.Context) error {
	v := c.View(ctx, c.Patroni.Hosts())
	if v.Through == "" {
		return errors.Join(ctx.Err(), ErrCluster.Because("etcd has no quorum"))
	}
	edit := func(change shared, needed bool) error {
		text, err := json.Marshal(change)
		if err != nil || !needed {
			return err
		}
		return c.change(ctx, v.Through, bytes.NewReader(text), "edit")
	}
	if v.checkStandbys(c.Patroni) == nil {
		if err := edit(changeOfMembers(c.Patroni, v.shared)); err != nil {
			return err
		}
	}
	if err := edit(changeOfTimers(c.Patroni, v.shared)); err != nil {
		return err
	}
	if err := edit(changeOfLog(v.shared)); err != nil {
		return err
	}
	change, needed := changeOfParameters(c.Patroni, v.shared)
	if len(change.PostgreSQL.Parameters) > 0 {
		c.Fleet.Note("PostgreSQL takes its new settings within ten seconds; " +
			"to see whether one needs a restart, run: forgeyard fleet plan")
	}
	return edit(change, needed)
}

// CreateLogins creates the applications' roles that the cluster lacks. Each may create databases, as a restore needs.
func (c Cluster) CreateLogins(ctx context.Context) error {
	secrets, err := c.Patroni.Secrets()
	if err != nil || len(secrets.Logins) == 0 {
		return err
	}
	var sql strings.Builder
	for _, name := range slices.Sorted(maps.Keys(secrets.Logins)) {
		role, verifier := pgx.Identifier{name}.Sanitize(), pglogin.ScramVerifier(secrets.Logins[name])
		fmt.Fprintf(&sql, "DO $do$ BEGIN CREATE ROLE %s LOGIN PASSWORD '%s'; "+
			"EXCEPTION WHEN duplicate_object THEN NULL; END $do$;\nALTER ROLE %[1]s CREATEDB;\n", role, verifier)
	}
	return c.onPrimary(ctx, sql.String())
}

// AllowLog lets the daemons stream the log into the fleet's backup. It also lets the owner of a database write to it
// without firing its triggers, as a revert does.
func (c Cluster) AllowLog(ctx context.Context) error {
	return c.onPrimary(ctx, "ALTER ROLE "+migrations.OwnerRole+" REPLICATION;\n"+
		"GRANT SET ON PARAMETER session_replication_role, deadlock_timeout TO pg_database_owner")
}

func (c Cluster) onPrimary(ctx context.Context, sql string) error {
	primary := c.View(ctx, c.Patroni.Hosts()).Primary()
	for host, address := range c.Patroni.Machines {
		if address.String() == primary {
			return c.change(ctx, host, strings.NewReader(sql), "sql", strconv.Itoa(setup.PatroniPort))
		}
	}
	return errors.Join(ctx.Err(), ErrCluster.Because("no server is the primary"))
}
