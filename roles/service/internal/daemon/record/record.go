// Package record defines the database rows of services, which the coordinator, the gateway and the API share.
//
// This file defines the rows of environments and hosts, and reads them with their rollouts in one transaction.
package record

import (
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Environment holds an environment's settings and current state, as loaded from the database.
type Environment struct {
	Name     string
	Settings model.Settings
	SetBy    string
	SetAt    time.Time
	Deleted  bool
	LiveID   string
	Followed string
	// Channel identifies the current state of the channel that the environment follows, by the channel's
	// name and sequence number. Published is the release that the channel points to, or "" if there is none.
	Channel, Published string
	// Since is the ordinal of the last rollout of a deleted environment that had the same name. Only later rollouts belong to this one.
	Since           int64
	Publication     Publication
	Home            home.Choice
	HomeRequest     HomeRequest
	LastBackup      LastBackup
	Maintenance     *model.Maintenance
	PasswordVersion int64 // the version of the secret that holds the access password, or 0
	// StoredEditions holds the version numbers of the access rule and the maintenance rule, as stored.
	// Call RuleEditions instead of reading it directly.
	StoredEditions wire.Editions
	Variables      Variables // the variables set by `env var`; never nil in a row that was read
	Undo           *Undo     // nil unless an undo has begun and has not finished
	LostUndo       string    // see model.Environment
	DefaultBackups []string  // see DefaultBackupsSQL

	Closure *Closure `db:"-"` // nil unless data that the environment uses is about to be replaced
	Live    *Rollout `db:"-"`
	// Served is the rollout that the environment serves or last served. It equals Live, unless Live stopped the service,
	// in which case it is the rollout before that. Rollouts of a deleted environment with the same name do not count.
	Served    *Rollout               `db:"-"`
	Running   *Rollout               `db:"-"`
	Waiting   []Rollout              `db:"-"` // oldest first
	Newest    *Rollout               `db:"-"`
	Orders    map[string]Order       `db:"-"` // by host
	Reports   map[string]wire.Report `db:"-"`
	Commands  []Command              `db:"-"` // the unfinished commands, oldest first
	Schedules []Schedule             `db:"-"`
	Domains   []Domain               `db:"-"`
	// The field "selected" is the set of hosts on which the environment may run. It has the home host, and every host that
	// matches the environment's labels. The labels may come from the settings, the live rollout or the rollout in progress.
	selected map[string]bool
}

// NoteSelected records which of the hosts belong to the environment, for use by Selects. Those are its
// home, the hosts with matching labels, and the hosts of the running rollout.
func (e *Environment) NoteSelected(hosts []model.Host) {
	e.selected = map[string]bool{}
	for _, h := range hosts {
		e.selected[h.Name] = h.Name == e.Home.Host || h.Carries(e.Settings.Hosts) || e.Live != nil && h.Carries(e.Live.Selector) ||
			e.Running != nil && slices.Contains(e.Running.Progress.Hosts, h.Name)
	}
}

// Selects reports whether the host is selected to run the environment. Check it before acting on a
// host's report, because any host can send a report about any environment.
func (e *Environment) Selects(host string) bool { return e.selected[host] }

// Serves reports whether the environment should be running: a rollout has gone live, and the latest one is not a stop.
func (e *Environment) Serves() bool { return e.Live != nil && e.Live.Action != model.Stop }

// Open returns the rollouts that have not ended, the newest first.
func (e *Environment) Open() []Rollout {
	open := slices.Clone(e.Waiting)
	slices.Reverse(open)
	if e.Running != nil {
		open = append(open, *e.Running)
	}
	return open
}

// LastOrdinal returns the ordinal of the newest rollout, or 0 if there is none.
func (e *Environment) LastOrdinal() int64 {
	if e.Newest == nil {
		return 0
	}
	return e.Newest.Ordinal
}

// Holds reports whether, according to report r, a host is running a rollout that the database has no
// record of. That can happen after the database is restored from a backup.
func (e *Environment) Holds(r wire.Report) bool {
	return r.Holds || !r.Left && (e.Live == nil && r.Number > 0 || e.Live != nil && r.Number > e.Live.Number)
}

// Holder returns the name of a host that runs a rollout of this environment that the database does not
// know, or "" if there is none. This happens after the database is restored from a backup.
func (e *Environment) Holder() string {
	for _, host := range slices.Sorted(maps.Keys(e.Reports)) {
		if e.Selects(host) && e.Holds(e.Reports[host]) {
			return host
		}
	}
	return ""
}

// Report is a row of forge.host_reports.
type Report struct {
	Host   string
	Report wire.Report
}

// Snapshot is the state of the hosts and environments, as read from the database at one moment.
type Snapshot struct {
	Now          time.Time // by the database's clock
	Hosts        []model.Host
	Environments []*Environment // sorted by name; includes deleted environments that some host still has
	Strays       []Report       // reports about environments that the database does not have
	// Console is a pseudo-environment for the console's public domain name. Only its Domains, Orders and
	// Reports are set. It is nil if the database has no such rows for the console.
	Console *Environment
	// Unreadable maps each environment whose rows cannot be decoded to the error. Such environments are missing from Environments.
	Unreadable map[string]error
	// Generation is the current generation. Read does not set it, so the caller must.
	Generation uint64

	Used          []UsedEnvironment             // the environments named under `uses`, and those that could be confused with them
	UsedStates    map[string]*Environment       // the environments that a failing rollout depends on, by name
	BackupSources map[string]BackupSource       // keyed by the id of the command that takes the backup
	Undos         map[string]model.UndoProgress // the undos that rollouts and backups wait for, by id
	Closed        map[string]*Environment       // the applications whose stop a restore waits for, by name
	Awaited       Awaited

	// In a snapshot of one environment, routeOwners names the environments that route to it. routeEnds holds those,
	// and the targets of its own routes.
	routeOwners []string
	routeEnds   []*Environment
}

// CertificateExpired begins the KeeperError text of a disconnected host whose certificate has expired, so that it cannot reconnect.
const CertificateExpired = "its certificate expired on "

const hostsSQL = `
SELECT name, labels, forge.host_present(h),
       CASE WHEN certificate_expires BETWEEN last_seen - interval '1 min' AND coordination.clock() AND NOT forge.host_present(h)
            THEN '` + CertificateExpired + `' || to_char(certificate_expires AT TIME ZONE 'UTC', 'YYYY-MM-DD') || '; run: forgeyard fleet renew'
            ELSE keeper_error END,
       CASE WHEN link IS NULL THEN '' ELSE node END, build, last_seen, capabilities,
       CASE WHEN disks_link = link AND forge.host_present(h) THEN disks END,
       (readiness_link = link AND readiness ? 'stopping' AND forge.host_present(h)) IS TRUE
  FROM forge.hosts h ORDER BY name`

// environmentsSQL selects environments. When it lists all of them, it omits deleted ones that have left nothing on any host.
const environmentsSQL = `
SELECT e.name AS environment, e.settings, e.set_by, e.set_at, e.deleted, coalesce(e.live, ''), e.followed,
       coalesce(c.name || ':' || c.seq, ''), coalesce(c.version, ''),
       e.since, ` + publicationSQL + `, coalesce(e.home, '{}'), coalesce(e.home_request, '{}'), coalesce(e.last_backup, '{}'),
       e.maintenance, ` + PasswordVersionSQL + `, jsonb_build_object('access', e.access_edition, 'maintenance', e.maintenance_edition),
       coalesce((SELECT v.variables FROM forge.variables v WHERE v.environment = e.name), '{}'),
       ` + UndoSQL + `, ` + lostUndoSQL + `, ` + DefaultBackupsSQL + `
  FROM forge.environments e
  LEFT JOIN forge.channels c ON (c.project, c.name) = (split_part(e.settings->>'follow', '/', 1), split_part(e.settings->>'follow', '/', 2))
 WHERE $1 IN ('', e.name) AND ($1 <> '' OR NOT e.deleted OR e.name IN (
         SELECT environment FROM forge.host_orders UNION SELECT environment FROM forge.host_reports UNION SELECT environment
           FROM forge.rollouts WHERE finished_at IS NULL
         UNION SELECT environment FROM forge.commands WHERE finished_at IS NULL))
 ORDER BY e.name`

// currentRolloutsSQL selects the unfinished, live and latest rollouts. It runs every second, so it uses three tricks to avoid slow
// plans. ARRAY replaces a join that would scan all rollouts. BETWEEN, instead of =, forces the index by environment; otherwise finding
// an idle environment's latest rollout would scan all newer rollouts. The "+ 0" in ORDER BY prevents an ordered scan of the whole table.
const currentRolloutsSQL = RolloutsSQL + `WHERE r.id = ANY (ARRAY(
  SELECT id FROM forge.rollouts WHERE finished_at IS NULL AND $1 IN ('', environment)
  UNION ALL
  SELECT unnest(ARRAY[e.live, (SELECT id FROM forge.rollouts WHERE environment BETWEEN e.name AND e.name ORDER BY environment DESC, ordinal DESC LIMIT 1),
                      (SELECT forge.last_served(e.name) FROM forge.rollouts WHERE id = e.live AND action = 'stop')])
    FROM forge.environments e WHERE $1 IN ('', e.name)))
 ORDER BY r.ordinal + 0`

// Read loads the named environment, or all environments if name is "". The `batch` callback runs the queries in a
// transaction. The results may be mutually inconsistent, because each statement sees the changes committed before it
// began. The rollout loop can still rely on the rollouts and host orders that it reads, because no other code writes them.
func Read(batch func(func(*pgx.Batch)) error, name string) (Snapshot, error) {
	s, err := readEnvironments(batch, name)
	if err == nil {
		err = s.readUsed(batch)
	}
	if err == nil {
		err = s.readUsedStates(batch)
	}
	if err == nil {
		err = s.readRouteEnds(batch, name)
	}
	if err == nil {
		err = s.readBackupSources(batch)
	}
	if err == nil {
		err = s.readUndos(batch)
	}
	if err == nil {
		err = s.readClosed(batch)
	}
	return s, err
}

// readEnvironments reads the rows of one environment, or of all if name is "". Unlike Read, it does not load the other environments that they depend on.
func readEnvironments(batch func(func(*pgx.Batch)) error, name string) (s Snapshot, err error) {
	var rollouts []Rollout
	var orders []Order
	var reports []Report
	var commands commandRows
	var domains []Domain
	var closers []closer
	err = batch(func(b *pgx.Batch) {
		s.Unreadable = map[string]error{}
		r := reader{b, name, s.Unreadable}
		query.PlanOnce(b)
		// Read the hosts' reports before the environments. Otherwise a report could be newer than its
		// environment's row, and the database would appear to have lost a live rollout.
		queueRows(r, "a host's report", &reports, func(row pgx.CollectableRow) (report Report, err error) {
			err = row.Scan(&report.Host, &report.Report)
			return report, err
		}, `SELECT host, report, environment FROM forge.host_reports WHERE $1 IN ('', environment)`)
		queueRows(r, "the environment", &s.Environments, pgx.RowToAddrOfStructByPos[Environment], environmentsSQL)
		queueRows(r, "a rollout", &rollouts, pgx.RowToStructByPos[Rollout], currentRolloutsSQL)
		queueRows(r, "a host's order", &orders, pgx.RowToStructByPos[Order], OrdersSQL+`WHERE $1 IN ('', environment)`)
		commands.queue(r)
		query.Structs(b, &closers, closersSQL)
		query.Rows(b, &s.Hosts, func(row pgx.CollectableRow) (h model.Host, err error) {
			err = row.Scan(&h.Name, &h.Labels, &h.Present, &h.KeeperError, &h.Node, &h.Build, &h.LastSeen, &h.Capabilities, &h.Disks, &h.Stopping)
			return h, err
		}, hostsSQL)
		queueRows(r, "a domain", &domains, pgx.RowToStructByPos[Domain], DomainsSQL)
		if name != "" {
			query.Column(b, &s.routeOwners, RouteOwnersSQL, name)
		}
		s.Awaited.Queue(b)
		query.Row(b, &s.Now, `SELECT coordination.clock()`)
	})
	s.Environments = slices.DeleteFunc(s.Environments, func(e *Environment) bool { return s.Unreadable[e.Name] != nil })
	hasConsole := slices.ContainsFunc(domains, func(d Domain) bool { return d.Environment == wire.ConsoleSite }) ||
		slices.ContainsFunc(orders, func(o Order) bool { return o.Environment == wire.ConsoleSite })
	if hasConsole && s.Unreadable[wire.ConsoleSite] == nil {
		s.Console = &Environment{Name: wire.ConsoleSite}
	}
	byName := map[string]*Environment{}
	for _, e := range s.Sites() {
		byName[e.Name], e.Orders, e.Reports = e, map[string]Order{}, map[string]wire.Report{}
	}
	commands.addTo(byName)
	for _, r := range rollouts {
		if e := byName[r.Environment]; e != nil {
			e.add(r)
		}
	}
	for _, o := range orders {
		if e := byName[o.Environment]; e != nil {
			e.Orders[o.Host] = o
		}
	}
	for _, d := range domains {
		if e := byName[d.Environment]; e != nil {
			e.Domains = append(e.Domains, d)
		}
	}
	for _, r := range reports {
		if e := byName[r.Report.Environment]; e != nil {
			e.Reports[r.Host] = r.Report
		} else if s.Unreadable[r.Report.Environment] == nil {
			s.Strays = append(s.Strays, r)
		}
	}
	for _, e := range s.Environments {
		e.NoteSelected(s.Hosts)
		e.noteClosure(closers)
	}
	return s, err
}

// EnvironmentsPerRead is a cost ratio. Reading one environment by name costs about as much as reading this many environments in a bulk read.
const EnvironmentsPerRead = 50

// ReadEach reads a snapshot of each of the named environments.
func ReadEach(batch func(func(*pgx.Batch)) error, names []string) (snapshots []Snapshot, err error) {
	for _, name := range names {
		s, err := Read(batch, name)
		if err != nil {
			return nil, err
		}
		snapshots = append(snapshots, s)
	}
	return snapshots, nil
}

// ReadAtLeast reads the named environments, or all environments if that is cheaper. The parameter "total" is how many environments exist.
func ReadAtLeast(batch func(func(*pgx.Batch)) error, names []string, total int) ([]Snapshot, error) {
	if len(names) <= total/EnvironmentsPerRead {
		return ReadEach(batch, names)
	}
	s, err := Read(batch, "")
	return []Snapshot{s}, err
}

func (e *Environment) add(r Rollout) {
	switch e.Newest = &r; r.State {
	case model.Live:
		e.Live = &r // rollouts go live in the order of their requests, so the last one is the live one
		if r.Ordinal <= e.Since {
			// The environment was deleted and recreated after this rollout. The rollout's hosts may have been
			// given to other environments since, so select hosts by the current settings instead.
			r.Selector = e.Settings.Hosts
		} else if r.Action != model.Stop {
			e.Served = &r
		}
	case model.Running:
		e.Running = &r
	case model.Waiting:
		e.Waiting = append(e.Waiting, r)
	}
}

// Select returns the names of the hosts that have the given labels, in two lists: the present hosts and the absent ones.
func (s Snapshot) Select(labels []string) (present, absent []string) {
	for _, h := range s.Hosts {
		switch {
		case !h.Carries(labels):
		case h.Present:
			present = append(present, h.Name)
		default:
			absent = append(absent, h.Name)
		}
	}
	return present, absent
}
