// This file decides whether a database can move, and how. It has only pure functions.

package replicate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recipe"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// urlSecret is the secret in which the database's environment, and usually an application, has the URL.
	urlSecret = "DATABASE_URL"
	// patroniDisk is the folder of Patroni's data on each host.
	patroniDisk = "/var/lib/postgresql"
	// spareDisk is the room that a copy leaves there, because the fleet's own database is on that disk too.
	spareDisk = 1 << 30
	// oldestServer is the oldest major version that a database elsewhere supports.
	oldestServer = 13
)

// validName matches the names from which a restore derives those of its databases without shortening them.
var validName = lazyregexp.New(`^[a-z_][a-z0-9_]{0,35}$`)

// Plan says what a move will do.
type Plan struct {
	Environment string `json:"environment"`
	// Switched is true if an earlier run has made the switch. Of the following fields, only Name is then known,
	// and Secrets if the run changes the options of applications that have started.
	Switched bool `json:"switched,omitempty"`
	// Name is the name of the new role and of its database.
	Name string `json:"name"`
	// Server is "Patroni", or the address of the managed server.
	Server string `json:"server,omitempty"`
	// Source is the name of the old database, and Bytes its size.
	Source string `json:"source,omitempty"`
	Bytes  int64  `json:"bytes,omitempty"`
	// Stops lists the applications that do not serve during the copy.
	Stops []string `json:"stops,omitempty"`
	// Keeps describes the old settings, such as the time zone, that the database keeps against the new server's.
	Keeps []string `json:"keeps,omitempty"`
	// Secrets lists the secrets that get the new URL, by application.
	Secrets  map[string][]string `json:"secrets,omitempty"`
	Warnings []string            `json:"warnings,omitempty"`

	facts         facts
	urls          map[string]map[string]string // see record.URLs
	closes        []string                     // the environments that are put into maintenance
	localeOptions string
}

// Lines describes the plan for a person.
func (p Plan) Lines() (lines []string) {
	if p.Switched {
		lines = []string{fmt.Sprintf("%s has moved already; this finishes the move", p.Environment)}
		for _, name := range slices.Sorted(maps.Keys(p.Secrets)) {
			lines = append(lines, fmt.Sprintf("%s gets the move's %s with the new options, in place of any that you "+
				"have stored since, and restarts if it runs", name, strings.Join(p.Secrets[name], " and ")))
		}
		return lines
	}
	lines = append(lines, fmt.Sprintf("this moves the database %s of %s (%s) to %s, as %s with a role of that name",
		p.Source, p.Environment, units.Bytes(p.Bytes), p.Server, p.Name))
	for _, name := range slices.Sorted(maps.Keys(p.Secrets)) {
		line := fmt.Sprintf("%s gets a new %s", name, strings.Join(p.Secrets[name], " and "))
		if slices.Contains(p.Stops, name) {
			line += ", and is closed during the copy; a rehearsal comes first, while it serves"
		}
		lines = append(lines, line)
	}
	for _, setting := range p.Keeps {
		lines = append(lines, "the database keeps its "+setting)
	}
	for _, warning := range p.Warnings {
		lines = append(lines, "warning: "+warning)
	}
	return lines
}

func (p *Plan) warn(format string, args ...any) {
	p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...))
}

func refuse(hint, format string, args ...any) error {
	return errRefused.Because(format+"; nothing was changed", args...).Hinted("%s", hint)
}

func decide(f facts) (Plan, error) {
	p := Plan{Environment: f.Environment, Name: f.record.role, facts: f}
	if p.Switched = f.database.Settings.External != nil; p.Switched {
		if f.record.URLs == nil {
			return p, refuse("to finish an interrupted move, name the server that it was given",
				"%s is an external database already, and this server has no record of its move", f.Environment)
		}
		p.chooseCorrections()
		return p, nil
	}
	if err := f.checkDatabase(); err != nil {
		return p, err
	}
	p.Source, p.Bytes, p.Server = f.source.Database, f.source.Bytes, "Patroni"
	if f.proxy == nil {
		p.Server = cmp.Or(f.admin.Host, f.admin.Query().Get("host"))
	}
	for _, part := range []func() error{
		p.checkApplications, p.checkURLsWereRead, p.chooseName, p.checkSource, p.checkServer, p.chooseLocale,
		p.compareMeanings, p.checkRoom, p.chooseURLs,
	} {
		if err := part(); err != nil {
			return p, err
		}
	}
	return p, nil
}

// checkDatabase checks what the fleet knows of the environment.
func (f facts) checkDatabase() error {
	e, status := f.database, "see: forgeyard env status "+f.Environment
	switch {
	case f.record.InUse:
		return refuse("see which of the two has the newest rows; to copy the old one into a further database, "+
			"remove that role's comment, and add --name", "%s has moved before, and applications have used the "+
			"database %s on the new server since", e.Name, f.record.role)
	case len(f.record.Stopped) > 0:
		return refuse("repeat the command without --dry-run, which first starts what it has stopped",
			"an interrupted move of %s has closed the site", e.Name)
	case !envops.IsStarted(e):
		return refuse("start it: forgeyard env deploy "+e.Name+" --wait", "%s does not run", e.Name)
	case !slices.Contains(e.Secrets, "POSTGRES_PASSWORD") || e.Data == nil || e.Data.Home == "":
		return refuse("name the database's environment; see: forgeyard env list",
			"%s is no PostgreSQL of the recipe", e.Name)
	case e.Settings.CopyOf != "":
		return refuse("move its original instead: forgeyard env replicate "+e.Settings.CopyOf, "%s is a copy", e.Name)
	case e.Settings.Backup == nil || e.Data.Backup == nil || e.Data.Backup.Last == nil:
		return refuse("give it a backup in its environment.yaml, and repeat its install.sh",
			"%s has no backup, which an external database needs", e.Name)
	case isBusy(e):
		return refuse(status, "%s has a rollout in progress", e.Name)
	}
	return nil
}

func isBusy(e model.Environment) bool {
	return e.Undoing != "" || e.Latest != nil && !e.Latest.State.Final()
}

func (p *Plan) checkApplications() error {
	f := p.facts
	if len(f.applications) == 0 {
		return refuse("add it to the uses of each application that connects to it",
			"no environment has %s under uses, so none would get the new URL", f.Environment)
	}
	for _, a := range f.applications {
		status := "see: forgeyard env status " + a.Name
		isAway := func(h model.HostStatus) bool { return !envops.IsAvailable(h) }
		switch {
		case isBusy(a.Environment):
			return refuse(status, "%s has a rollout or an undo in progress", a.Name)
		case !envops.IsStarted(a.Environment):
			continue
		case a.RunsUndone:
			return refuseUndone(a.Environment)
		case slices.ContainsFunc(a.Hosts, isAway):
			return refuse(status, "a host of %s is absent, and could go on writing to the old database", a.Name)
		}
		if loss := envops.UnkeptLoss(a.Environment); loss != "" {
			p.warn("%s", loss)
		}
		p.Stops = append(p.Stops, a.Name)
		if a.Settings.Public() && a.Maintenance == nil {
			p.closes = append(p.closes, a.Name)
		}
	}
	if f.database.Maintenance != nil && len(f.database.Maintenance.Allow) > 0 {
		return refuse("end that: forgeyard env maintenance off "+f.Environment,
			"%s is in a maintenance that lets some clients in", f.Environment)
	}
	if f.database.Maintenance == nil && f.database.Settings.Public() {
		p.closes = append(p.closes, f.Environment)
	}
	return nil
}

// refuseUndone keeps the move from stopping an application that the daemon would not start again.
func refuseUndone(e model.Environment) error {
	reason, hint := envops.DescribeUndone(e)
	return refuse(hint, "%s", reason)
}

// chooseName keeps the old database's name, unless that is postgres, which the new server has too.
func (p *Plan) chooseName() error {
	f := p.facts
	usual := f.source.Database
	if usual == "postgres" || !validName.MatchString(usual) {
		usual = identifierOf(f.applications[0].Settings.Project())
	}
	p.Name = cmp.Or(f.Name, f.record.role, usual)
	const another = "choose another name with --name"
	switch {
	case f.record.role != "" && p.Name != f.record.role:
		return refuse("leave --name out, or first drop that role and its databases",
			"an earlier attempt has created the role %s", f.record.role)
	case !validName.MatchString(p.Name) || strings.HasPrefix(p.Name, "pg_"):
		return refuse(another, "%s cannot name a role and its database", p.Name)
	case f.record.role == "" && slices.Contains(f.server.Roles, p.Name):
		return refuse(another, "the new server has a role %s that this command has not created", p.Name)
	case slices.Contains(f.source.Others, p.Name):
		return refuse(another, "the old server has another database %s, which a restore would take for ours", p.Name)
	}
	for _, name := range []string{p.Name, templateOf(p.Name)} {
		if owner, exists := f.server.Owners[name]; exists && owner != f.record.role {
			return refuse(another, "the new server has a database %s that this command has not created", name)
		}
	}
	// A restore takes the database of our name from a snapshot of a whole server, or else the image's own.
	if f.source.Database != f.source.Main && p.Name != f.source.Database {
		return refuse("rename the old database to a name that is free on the new server, and store its new URL",
			"the snapshots have the database %s, which no restore would find under the name %s", p.Source, p.Name)
	}
	return nil
}

func (p *Plan) checkSource() error {
	s := p.facts.source
	others := strings.Join(s.Others, ", ")
	switch {
	case len(s.Replication) > 0:
		return refuse("drop that first", "the database has %s, which would stay with the old server",
			strings.Join(s.Replication, " and "))
	case others != "" && p.facts.Database == "":
		return refuse("copy those that you need with forgeyard recipe copy-database, and then add --database "+
			s.Database, "besides %s, the old server has these databases: %s", s.Database, others)
	case others != "":
		p.warn("these databases are left behind, and get no further backup: %s", others)
	}
	if len(s.Unlogged) > 0 {
		p.warn("a failover empties these unlogged tables; if their rows matter, first run ALTER TABLE … SET LOGGED: %s",
			strings.Join(s.Unlogged, ", "))
	}
	if len(s.Tuned) > 0 {
		p.warn("the new server does not get these settings of ALTER SYSTEM: %s", strings.Join(s.Tuned, ", "))
	}
	return nil
}

func (p *Plan) checkServer() error {
	f := p.facts
	from, to := f.source.Major, f.server.Major
	switch {
	case !f.server.MayCreate:
		return refuse("give the URL of the server's administrator",
			"the role %s lacks CREATEROLE or CREATEDB", f.server.User)
	case to < oldestServer:
		return refuse("use a newer server", "the new server has PostgreSQL %d, and needs at least %d", to, oldestServer)
	case to < from && !f.AllowOlderServer:
		return refuse("use a newer server, or add --allow-older-server; a function or a query that needs the newer "+
			"version then fails only when it runs", "the new server has PostgreSQL %d, and the old one %d", to, from)
	case to > from && f.Version == "":
		edit := fmt.Sprint("image: postgres:", to)
		if to >= 18 { // These images keep their files in another folder.
			edit += " and the volume data: /var/lib/postgresql"
		}
		return refuse(fmt.Sprintf("write %s in its service.yaml, and add --version pg%d after running: "+
			"forgeyard ship %s --service postgres/service.yaml --commit none --no-deploy --version pg%[2]d",
			edit, to, f.Environment),
			"the new server has PostgreSQL %d, which the image with %d cannot back up", to, from)
	}
	for _, x := range f.source.Extensions {
		if !slices.Contains(f.server.Extensions, x.Name) {
			return refuse("install its package on each machine of that server, or drop it from the old database",
				"the new server lacks the extension %s", x.Name)
		}
	}
	var statements []string
	for _, role := range f.source.Roles {
		if role != p.Name && !slices.Contains(f.server.Roles, role) {
			statements = append(statements, "CREATE ROLE "+identifier(role)+" LOGIN")
		}
	}
	if len(statements) > 0 && !f.WithoutRoles {
		return refuse("add --without-roles to leave all rights out, or run this there, and give each a password: "+
			strings.Join(statements, "; "), "the new server lacks roles that have rights in %s", p.Source)
	}
	if len(f.source.Roles) > 0 {
		p.warn("the passwords and memberships of these roles are not copied: %s", strings.Join(f.source.Roles, ", "))
	}
	return nil
}

// locale holds the encoding and the collation of a database.
type locale struct {
	Encoding, Collate, Ctype string
	Provider                 string // "i" for ICU, "b" for the built-in provider, and otherwise the C library
	Name, Rules              string
}

func (p *Plan) chooseLocale() error {
	l, s := p.facts.source.Locale, p.facts.server
	collate, ctype := s.locales[l.Collate], s.locales[l.Ctype]
	options := fmt.Sprintf("ENCODING %s LC_COLLATE %s LC_CTYPE %s",
		literal(l.Encoding), literal(collate), literal(ctype))
	hasProvider := true
	switch {
	case l.Provider == "i":
		options += " LOCALE_PROVIDER icu ICU_LOCALE " + literal(l.Name)
		if l.Rules != "" {
			options += " ICU_RULES " + literal(l.Rules)
		}
		hasProvider = s.HasICU && s.Major >= 15
	case l.Provider == "b":
		options += " LOCALE_PROVIDER builtin BUILTIN_LOCALE " + literal(l.Name)
		hasProvider = s.Major >= 17
	case s.Major >= 15:
		options += " LOCALE_PROVIDER libc"
	}
	if p.localeOptions = options; collate != "" && ctype != "" && hasProvider {
		return nil
	}
	name := cmp.Or(l.Name, l.Collate)
	if !p.facts.AllowOtherCollation {
		return refuse("install it there; if the application does not depend on it, add --allow-other-collation",
			"the new server lacks the locale %s, so it would sort and compare text differently", name)
	}
	p.localeOptions = "ENCODING " + literal(l.Encoding)
	if l.Encoding != "UTF8" { // The server's default locale probably needs UTF-8.
		p.localeOptions += " LOCALE 'C'"
	}
	p.warn("the new server lacks the locale %s, so text will be sorted differently", name)
	return nil
}

// checkRoom checks Patroni's disks. The rehearsal's rows are dropped before the copy, but their WAL may remain.
func (p *Plan) checkRoom() error {
	f := p.facts
	if f.proxy == nil {
		return nil
	}
	needed := 2*p.Bytes + spareDisk - f.server.Leftover
	for _, h := range f.hosts {
		// A host does not report Patroni's folder. Its first disk is that of its own, which is under /var/lib too.
		if len(h.Disks) > 0 && h.Disks[0].Free < needed {
			return refuse("free some space there; see: forgeyard host list", "the copy needs %s on each machine, "+
				"and %s has only %s free on the disk of %s",
				units.Bytes(needed), h.Name, units.Bytes(h.Disks[0].Free), h.Disks[0].Path)
		}
	}
	return nil
}

// change returns the request that makes the switch.
func (p Plan) change(e model.Environment) model.SettingsChange {
	external := model.External{URLSecret: urlSecret, Authority: p.facts.authority}
	if p.facts.proxy != nil {
		external.Disk = patroniDisk
	}
	settings := recipe.AsExternal(e.Settings, external)
	return model.SettingsChange{
		Settings: settings, Expect: &e.SettingsDigest, Replicated: true,
		Remove: []string{"access"}, // The environment takes no connections any more.
	}
}
