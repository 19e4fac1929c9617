// This file plans the steps that refill a staging copy, and chooses its hosts. It is pure.

package copies

import (
	"cmp"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Refill is a request with the fleet's state. Each of its copies exists, and has copy_of.
type Refill struct {
	model.RefillRequest
	Fleet record.Snapshot
}

// Steps stops the copies, and then starts each with its original's version and newest backup.
func (r Refill) Steps() (steps []Step, err error) {
	for _, c := range slices.Backward(r.Copies) {
		steps = append(steps, Step{Kind: Halt, Environment: c.Name})
	}
	homes := map[string]string{}
	for _, c := range r.Copies {
		e := Find(r.Fleet, c.Name)
		original := Find(r.Fleet, e.Settings.CopyOf)
		if original == nil || !original.Serves() {
			return nil, model.ErrState.Because("%s runs no version that could be copied", e.Settings.CopyOf).
				Hinted("nothing was changed; see: forgeyard env status %s", e.Settings.CopyOf)
		}
		homes[c.Name] = cmp.Or(r.sharedHome(e, homes), r.ownHome(e, original))
		kinds, err := r.fill(c, e, original)
		if err != nil {
			return nil, err
		}
		for _, kind := range kinds {
			if kind != Place || homes[c.Name] != "" {
				steps = append(steps, Step{kind, c.Name, original.Live.Revision.Version, homes[c.Name]})
			}
		}
	}
	return steps, nil
}

// fill returns what is done to one copy, which has been stopped.
func (r Refill) fill(c model.RefilledCopy, e, original *record.Environment) (kinds []StepKind, err error) {
	isServer := c.Name != r.Copies[len(r.Copies)-1].Name
	isPostgres := isServer && slices.Contains(c.StoredSecrets, model.PostgresPassword)
	isRedis := isServer && !isPostgres && slices.Contains(c.StoredSecrets, model.RedisPassword)
	snapshot, live := original.NewestBackup(), original.Live.Revision
	switch {
	case isRedis && !r.WithRedis:
		return []StepKind{Place, Deploy, EmptyRedis}, nil
	case snapshot == nil && original.Settings.Backup != nil:
		return nil, model.ErrState.Because("this fleet has not backed up %s yet", original.Name).
			Hinted("nothing was changed; take a backup: forgeyard env backup %s", original.Name)
	case snapshot == nil && isRedis:
		return nil, errNoRedisBackup(original.Name)
	case snapshot == nil && isPostgres:
		return []StepKind{Place, Deploy, SetPassword}, nil
	case snapshot == nil:
		return []StepKind{Place, Deploy}, nil
	}
	// A restore runs no migration, so the databases that a copy uses are migrated before its own volumes are restored.
	if len(e.Settings.Uses) > 0 {
		kinds = []StepKind{Place, Deploy}
	}
	if kinds = append(kinds, Restore); snapshot.Version != live.Version && len(live.Service.Before) > 0 {
		kinds = append(kinds, Halt, Deploy)
	}
	if isPostgres { // A snapshot of whole volumes, as a move takes it, has production's passwords.
		kinds = append(kinds, RevokePasswords)
	}
	return kinds, nil
}

func errNoRedisBackup(name string) error {
	return model.ErrNoBackup.Because("%s has no backup that --with-redis could copy", name).
		Hinted("nothing was changed; leave the flag out")
}

// ownHome returns the copy's own host if that is present, and otherwise its original's. It returns "" if the labels
// leave no choice, or if the original runs on all of its hosts.
func (r Refill) ownHome(e, original *record.Environment) string {
	present, absent := r.Fleet.Select(e.Settings.Hosts)
	switch {
	case e.HasHome() && slices.Contains(present, e.Home.Host):
		return e.Home.Host
	case !e.HasHome() && len(present)+len(absent) < 2, e.Settings.HomeIsOff():
		return ""
	case !original.HasHome() && !original.IsExternal():
		return ""
	case slices.Contains(present, original.Home.Host) || len(present) == 0:
		return original.Home.Host
	}
	return present[0]
}

// sharedHome returns the host that a copy without data shares with the others, or "" if it need not join them. The
// copy of an external database runs on one host, whose port the other hosts may not reach.
func (r Refill) sharedHome(e *record.Environment, planned map[string]string) string {
	hasExternal := slices.ContainsFunc(r.Copies, func(c model.RefilledCopy) bool {
		original := Find(r.Fleet, Find(r.Fleet, c.Name).Settings.CopyOf)
		return original != nil && original.IsExternal()
	})
	present, absent := r.Fleet.Select(e.Settings.Hosts)
	hasData := e.Served != nil && len(e.Served.Revision.Service.Volumes) > 0
	if !hasExternal || hasData || e.Settings.HomeIsOff() || !e.HasHome() && len(present)+len(absent) < 2 {
		return ""
	}
	for _, c := range r.Copies {
		if home := cmp.Or(planned[c.Name], Find(r.Fleet, c.Name).Home.Host); c.Name != e.Name &&
			slices.Contains(present, home) {
			return home
		}
	}
	if slices.Contains(present, r.Host) {
		return r.Host
	}
	return ""
}

// Command returns the program of a step that runs in a server, or nil. No password is among its arguments.
func (s Step) Command() []string {
	const setPassword = `psql -Xq -v ON_ERROR_STOP=1 -U "${POSTGRES_USER:-postgres}" -d template1 <<'END'
SET log_statement = none; SET log_min_error_statement = panic; SET log_min_duration_statement = -1;
\set secret ` + "`" + `printf %s "$POSTGRES_PASSWORD"` + "`" + `
ALTER ROLE CURRENT_USER PASSWORD :'secret';
`
	const revokeOthers = `SELECT format('ALTER ROLE %I PASSWORD NULL', rolname) FROM pg_authid
 WHERE rolpassword IS NOT NULL AND rolname <> current_user \gexec
`
	script, exists := map[StepKind]string{
		SetPassword: setPassword + "END", RevokePasswords: setPassword + revokeOthers + "END",
		EmptyRedis: "redis-cli -e -s /data/redis.sock flushall && rm -f /dumps/dump.rdb",
	}[s.Kind]
	if !exists {
		return nil
	}
	return []string{"sh", "-c", script, CommandPrefix + string(s.Kind)}
}

// CommandPrefix begins the name that the shell of such a step has.
const CommandPrefix = "refill-"
