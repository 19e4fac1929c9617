// This file makes the environments, the secrets and the steps of a preview from its template. It is pure.

package copies

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/units"
)

// firstPort is where the search for the port of a preview's database begins. It is below the kernel's passing ports.
const firstPort = 25000

// Member is an environment of a preview, as it is to be stored.
type Member struct {
	model.Settings
	Secrets map[string]string // the values to store
	Passed  []string          // the secrets that its processes get
}

// Planner plans one request.
type Planner struct {
	Name, Version string
	Original      *record.Environment
	Fleet         record.Snapshot
	Shared        map[string]string // the secrets of the project's previews
	NewPassword   func() string
}

func (p Planner) template() model.Previews {
	return p.Original.Settings.Previews.WithDefaults(p.Original.Settings.Hosts)
}

// Find returns an environment that exists, or nil.
func Find(s record.Snapshot, name string) *record.Environment {
	if i := slices.IndexFunc(s.Environments, func(e *record.Environment) bool { return e.Name == name }); i >= 0 {
		if e := s.Environments[i]; !e.Deleted {
			return e
		}
	}
	return nil
}

// application returns that member, without what concerns its databases.
func (p Planner) application() (Member, error) {
	t := p.template()
	m := Member{Settings: t.Application(p.Original.Settings, p.Name), Secrets: maps.Clone(p.Shared)}
	plain, _ := p.Original.Variables.Over(model.Revision{Env: p.Original.Settings.Env})
	given := m.Env
	m.Env = model.InheritedVariables(plain.Env)
	maps.Copy(m.Env, given)
	for _, name := range slices.Sorted(maps.Keys(p.Shared)) {
		if delete(m.Env, name); name != t.Access.PasswordSecret {
			m.Passed = append(m.Passed, name)
		}
	}
	if secret := t.Access.PasswordSecret; secret != "" && p.Shared[secret] == "" {
		return m, model.ErrPreview.Because("previews have no password for their visitors yet").Hinted(
			"an admin stores one with: forgeyard secret set %s --env %s", secret, model.PreviewSecrets(m.Project()))
	}
	return m, nil
}

func (m *Member) allowSecrets() {
	m.Passed = slices.Compact(slices.Sorted(slices.Values(m.Passed)))
	m.Preview.Secrets = m.Passed
}

// Update plans a further version of a preview that exists.
func (p Planner) Update(existing *record.Environment) (Member, []Step, error) {
	m, err := p.application()
	m.Uses, m.Hosts, m.TLS = existing.Settings.Uses, existing.Settings.Hosts, existing.Settings.TLS
	m.Scrub, m.KeepVolumes = existing.Settings.Scrub, existing.Settings.KeepVolumes
	for _, name := range existing.Settings.Preview.Secrets {
		if name == postgresURL || name == redisURL {
			m.Passed = append(m.Passed, name)
			delete(m.Secrets, name)
		}
	}
	m.allowSecrets()
	return m, []Step{{Kind: Deploy, Environment: p.Name, Version: p.Version}}, err
}

// These are the secrets in which an application gets the URLs of its servers.
const postgresURL, redisURL = "DATABASE_URL", "REDIS_URL"

// Create plans a new preview. The application comes last.
func (p Planner) Create() (members []Member, steps []Step, err error) {
	app, err := p.application()
	if err != nil {
		return nil, nil, err
	}
	t, taken := p.template(), p.takenPorts()
	add := func(kind StepKind, name, version string) {
		if !slices.ContainsFunc(steps, func(s Step) bool { return s.Environment == name }) && kind == Deploy {
			steps = append(steps, Step{Kind: Place, Environment: name})
		}
		steps = append(steps, Step{Kind: kind, Environment: name, Version: version})
	}
	app.Uses = map[string]string{}
	hasURL := map[string]bool{}
	for _, host := range slices.Sorted(maps.Keys(p.Original.Settings.Uses)) {
		used := Find(p.Fleet, p.Original.Settings.Uses[host])
		if used == nil || used.Served == nil || len(used.Served.Revision.Service.Volumes) == 0 {
			continue // It may be a proxy to production's data.
		}
		m, secret := p.server(used, taken)
		app.Uses[host] = m.Name
		if slices.ContainsFunc(members, func(other Member) bool { return other.Name == m.Name }) {
			continue
		}
		variable := map[string]string{model.PostgresPassword: postgresURL, model.RedisPassword: redisURL}[secret]
		if variable != "" && (!hasURL[variable] || host == "db" || host == "redis") {
			app.Secrets[variable] = model.ServerURL(secret, m.Settings, host, m.Secrets[secret])
			app.Passed, hasURL[variable] = append(app.Passed, variable), true
		}
		canScrub := secret == model.PostgresPassword && used.Served.Revision.Service.Backup.Kind == model.BackupPostgres
		kind := Deploy
		if t.Data == model.ProductionData && secret != model.RedisPassword && (canScrub || t.Scrub == model.NoScrub) {
			if kind, m.Preview.SharesSeed = Restore, canScrub; t.Scrub != model.NoScrub {
				m.Scrub = t.Scrub
			}
			if err == nil {
				err = requireBackup(used)
			}
		}
		members = append(members, m)
		add(kind, m.Name, used.Served.Revision.Version)
	}
	// A restore runs no migration, so the application's own files come back with the version that they fit.
	hasFiles := p.Original.Served != nil && len(p.Original.Served.Revision.Service.Volumes) > 0
	isWanted := t.Scrub == model.NoScrub || len(t.KeepVolumes) > 0 || !hasURL[postgresURL]
	if t.Data == model.ProductionData && hasFiles && isWanted {
		if t.Scrub != model.NoScrub {
			if app.KeepVolumes = t.KeepVolumes; !hasURL[postgresURL] {
				app.Scrub = t.Scrub
			}
		}
		if err == nil {
			err = requireBackup(p.Original)
		}
		add(Restore, p.Name, p.Original.Served.Revision.Version)
	}
	if add(Deploy, p.Name, p.Version); len(t.Seed) > 0 {
		add(Seed, p.Name, "")
	}
	app.allowSecrets()
	return append(members, app), steps, err
}

func requireBackup(e *record.Environment) error {
	if e.Settings.Backup != nil && e.NewestBackup() != nil {
		return nil
	}
	return model.ErrPreview.Because("previews get the data of %s from its backup, and it has none", e.Name).
		Hinted("an admin takes one with: forgeyard env backup %s", e.Name)
}

// server returns the copy of a used environment, and the secret that has its password if its kind is known.
func (p Planner) server(used *record.Environment, taken map[string]bool) (m Member, secret string) {
	t, name := p.template(), used.Settings.Project()+"/"+strings.Replace(p.Name, "/", "-", 1)
	if path.Base(used.Name) != path.Base(p.Original.Name) {
		name += "-" + path.Base(used.Name)
	}
	port := firstPort
	for taken[strconv.Itoa(port)] {
		port++
	}
	taken[strconv.Itoa(port)] = true
	m = Member{Secrets: map[string]string{}, Settings: model.Settings{
		Name: name, CopyOf: used.Name, Hosts: t.Hosts, Service: used.Settings.Service,
		Listen: fmt.Sprint(model.PrivateAddress, ":", port), Env: model.InheritedVariables(used.Settings.Env),
		Rollout: model.Policy{Watch: new(model.Duration)}, Preview: &model.PreviewPart{Of: p.Name, Memory: t.Memory},
	}}
	for key, value := range used.Settings.Env {
		if model.IsPostgresSetting(key) {
			m.Env[key] = value
		}
	}
	wanted := used.Served.Revision.Service.Secrets
	if used.IsExternal() { // The copy is a server of its own.
		wanted = []string{model.PostgresPassword}
		m.Env["POSTGRES_INITDB_ARGS"] = strings.TrimSpace(m.Env["POSTGRES_INITDB_ARGS"] + " --auth-host=scram-sha-256")
	}
	for _, key := range wanted {
		if value, isShared := p.Shared[key]; key == model.PostgresPassword || key == model.RedisPassword {
			m.Secrets[key], secret = p.NewPassword(), key
		} else if isShared {
			m.Secrets[key] = value
		}
	}
	m.Passed = slices.Collect(maps.Keys(m.Secrets))
	m.allowSecrets()
	return m, secret
}

// takenPorts includes those of deleted environments that a host may still run.
func (p Planner) takenPorts() map[string]bool {
	taken := map[string]bool{}
	for _, e := range p.Fleet.Environments {
		_, port, _ := net.SplitHostPort(e.Settings.Listen) // Without a listen, the port is "".
		taken[port] = true
	}
	return taken
}

// ChooseHost returns the connected host with the most free memory, if that leaves room for production. It prefers one
// that has another preview, and with it the seed.
func (p Planner) ChooseHost(members []Member, others []Copy) (string, error) {
	t, refusal := p.template(), model.ErrPreview.Because("no host with the labels %v is connected", p.template().Hosts)
	var data int64
	for _, m := range members {
		if e := Find(p.Fleet, m.CopyOf); e != nil && t.Data == model.ProductionData && e.NewestBackup() != nil {
			data += max(e.NewestBackup().Bytes, e.NewestBackup().DatabaseBytes)
		}
	}
	memory := int64(len(members)) * t.Memory.Bytes()
	hasPreview := func(h model.Host) bool {
		return slices.ContainsFunc(others, func(c Copy) bool { return c.Wanted.Host == h.Name })
	}
	free := func(h model.Host) int64 { return cmp.Or(h.Usage, &model.Usage{FreeMemory: memory}).FreeMemory }
	isShort := func(d model.Disk) bool { d.Free -= 3 * data; return d.Low() } // a dump, its files, and the seed
	var fitting []model.Host
	for _, h := range p.Fleet.Hosts {
		switch {
		case !h.Present || h.Stopping || !h.Carries(t.Hosts):
		case free(h) < memory:
			refusal = model.ErrPreview.Because("a preview may take %s of memory, and %s has only %s free",
				units.Bytes(memory), h.Name, units.Bytes(free(h)))
		case slices.ContainsFunc(h.DisksOf(p.Name), isShort):
			refusal = model.ErrPreview.Because("a preview would leave too little disk space on %s", h.Name)
		case hasPreview(h):
			return h.Name, nil
		default:
			fitting = append(fitting, h)
		}
	}
	if len(fitting) == 0 {
		return "", refusal
	}
	return slices.MaxFunc(fitting, func(a, b model.Host) int { return cmp.Compare(free(a), free(b)) }).Name, nil
}
