// This file keeps the record of a move, and uses it to start again what the move has stopped.

package replicate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// recordPrefix begins the comment of a role that the command has created.
const recordPrefix = "forgeyard env replicate "

// record is stored as JSON in the comment of the new role. It has no password.
type record struct {
	Cluster     string `json:"cluster"`
	Environment string `json:"environment"`
	// Stopped and Closed list the environments that the command is to start again, and whose maintenance it is to end.
	Stopped []string `json:"stopped,omitempty"`
	Closed  []string `json:"closed,omitempty"`
	// Ran holds the live rollout of each environment before the command stopped it.
	Ran map[string]string `json:"ran,omitempty"`
	// URLs holds the new value of each secret, by environment and name, without the password.
	URLs map[string]map[string]string `json:"urls,omitempty"`
	// InUse is set before an application starts with its new URL. From then on the database is never emptied.
	InUse bool `json:"in_use,omitempty"`

	role string // role is "" until the role exists.
}

func (r record) comment() string {
	text, _ := json.Marshal(r) // It cannot fail for strings and booleans.
	return fmt.Sprintf("COMMENT ON ROLE %s IS %s", identifier(r.role), literal(recordPrefix+string(text)))
}

// readRecord loads the record of an earlier run, if there is one.
func (m *mover) readRecord(ctx context.Context) error {
	return m.target.with(ctx, "", func(conn *pgx.Conn) error {
		var role, comment string
		rows, _ := conn.Query(ctx, `SELECT rolname, c FROM pg_roles, shobj_description(oid, 'pg_authid') c
			WHERE starts_with(c, $1)`, recordPrefix) // ForEachRow returns the error.
		_, err := pgx.ForEachRow(rows, []any{&role, &comment}, func() error {
			found := record{role: role}
			isValid := json.Unmarshal([]byte(strings.TrimPrefix(comment, recordPrefix)), &found) == nil
			if isValid && found.Cluster == m.record.Cluster && found.Environment == m.Environment {
				m.record = found
			}
			return nil
		})
		return err
	})
}

// note stores a change of the record.
func (m *mover) note(ctx context.Context, change func(*record)) error {
	next := m.record
	change(&next)
	if err := m.target.exec(ctx, "", next.comment()); err != nil {
		return fmt.Errorf("the progress cannot be recorded on the new server: %w", err)
	}
	m.record = next
	return nil
}

// giveUp starts again what a run has stopped, unless it has made the switch.
func (m *mover) giveUp(ctx context.Context) (switched bool, err error) {
	e, err := m.fleet.Read(ctx, m.Environment)
	if switched = e.Settings.External != nil; err != nil || switched || m.record.InUse {
		return switched, err
	}
	if err := m.cancelCopies(ctx); err != nil || len(m.record.Stopped) == 0 {
		return false, err
	}
	ours, err := m.withoutOthersStops(ctx, m.record.Stopped)
	if err != nil {
		return false, err
	}
	if !slices.Contains(ours, m.Environment) { // No application could start.
		return false, errFailed.Because("somebody has stopped %s", m.Environment).
			Hinted("start it: forgeyard env deploy %s --wait", m.Environment)
	}
	err = m.start(ctx, []string{m.Environment})
	if err == nil {
		err = m.endMaintenance(ctx, []string{m.Environment})
	}
	if err == nil {
		err = m.start(ctx, m.applications(ours))
	}
	if err == nil {
		err = m.endMaintenance(ctx, m.applications(m.record.Closed))
	}
	if err != nil {
		return false, err
	}
	// The new server may be what has failed. A later run then finds that these environments serve already.
	if err := m.note(ctx, func(r *record) { r.Stopped, r.Closed = nil, nil }); err != nil {
		m.Note("warning: %v", err)
	}
	return false, nil
}

// applications returns the names without that of the database.
func (m *mover) applications(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == m.Environment })
}

// readAll returns those of the named environments that still exist.
func (m *mover) readAll(ctx context.Context, names []string) ([]model.Environment, error) {
	all, err := m.fleet.List(ctx)
	return slices.DeleteFunc(all, func(e model.Environment) bool { return !slices.Contains(names, e.Name) }), err
}

func (m *mover) setMaintenance(ctx context.Context, names []string, reason string) error {
	return envops.InTurns(ctx, envops.Independent(names), func(i int) error {
		return m.fleet.SetMaintenance(ctx, names[i], reason)
	})
}

// endMaintenance leaves a maintenance alone that somebody else has begun since the record was written.
func (m *mover) endMaintenance(ctx context.Context, names []string) error {
	environments, err := m.readAll(ctx, names)
	if err != nil {
		return err
	}
	var ours []string
	for _, e := range environments {
		// An environment without a maintenance is included, so that its hosts confirm an end that was interrupted.
		isOurs := e.Maintenance == nil || e.Maintenance.Reason == m.maintenanceReason()
		if isOurs && slices.Contains(m.record.Closed, e.Name) {
			ours = append(ours, e.Name)
		}
	}
	return m.setMaintenance(ctx, ours, "")
}

// withRunning returns the record's Ran, with the present rollout of each of these environments that runs.
func (r record) withRunning(environments []model.Environment) map[string]string {
	ran := map[string]string{}
	maps.Copy(ran, r.Ran)
	for _, e := range environments {
		if envops.IsStarted(e) && slices.Contains(r.Stopped, e.Name) {
			ran[e.Name] = e.Live.ID
		}
	}
	return ran
}

// withoutOthersStops leaves out the environments that somebody else has stopped since an earlier run wrote the record.
// A stop counts as the command's own if it has replaced the recorded rollout.
func (m *mover) withoutOthersStops(ctx context.Context, names []string) (ours []string, err error) {
	if !m.closedAt.IsZero() { // This run has written the record.
		return names, nil
	}
	environments, err := m.readAll(ctx, names)
	if err != nil {
		return nil, err
	}
	for _, e := range environments {
		if envops.IsStopped(e) {
			history, err := envops.Ask(ctx, func(ctx context.Context) (model.RolloutList, error) {
				return m.API.Rollouts(ctx, e.Name, client.Page{Limit: 100})
			})
			if err != nil {
				return nil, err
			}
			isEarlier := func(r model.Rollout) bool { return r.State == model.Live && r.ID != e.Live.ID }
			i := slices.IndexFunc(history.Rollouts, isEarlier)
			if i < 0 || history.Rollouts[i].ID != m.record.Ran[e.Name] {
				m.Note("%s stays stopped, because this command has not stopped it", e.Name)
				continue
			}
		}
		ours = append(ours, e.Name)
	}
	return ours, nil
}

func (m *mover) stop(ctx context.Context, names []string) error {
	environments, err := m.readAll(ctx, names)
	if err != nil {
		return err
	}
	turns := envops.StopOrder(environments)
	return envops.InTurns(ctx, turns, func(i int) error {
		e, err := m.fleet.Stop(ctx, turns[i].Environment)
		if err == nil && !envops.IsStopped(e) {
			return errors.New("somebody has started it again")
		}
		return err
	})
}

// start runs each environment as it ran last, with its newest secrets. Unlike a deployment, that runs no migration,
// takes no backup, and applies no settings that are waiting.
func (m *mover) start(ctx context.Context, names []string) error {
	environments, err := m.readAll(ctx, names)
	if err != nil {
		return err
	}
	environments = envops.UsedFirst(environments)
	turns := make([]envops.Turn, len(environments))
	for i, e := range environments {
		turns[i].Environment = e.Name
		for _, earlier := range environments[:i] {
			if envops.Uses(e, earlier.Name) {
				turns[i].After = append(turns[i].After, earlier.Name)
			}
		}
	}
	return envops.InTurns(ctx, turns, func(i int) error { return m.startOne(ctx, turns[i].Environment) })
}

func (m *mover) startOne(ctx context.Context, name string) error {
	e, err := m.fleet.Read(ctx, name)
	hasNewURL := func(secret string) bool { return m.record.InUse && m.record.URLs[name][secret] != "" }
	switch {
	case err != nil:
	case envops.IsStopped(e):
		err = m.fleet.Act(ctx, name, model.Rollback, model.RolloutRequest{})
	case slices.ContainsFunc(e.NewerSecrets, hasNewURL):
		err = m.fleet.Act(ctx, name, model.Restart, model.RolloutRequest{})
	}
	if err == nil {
		_, err = m.fleet.AwaitStart(ctx, name, isServedByAvailable)
	}
	return err
}

// isServedByAvailable reports whether the hosts that are available, and at least one, serve the live rollout.
func isServedByAvailable(e model.Environment) bool {
	e.Hosts = slices.DeleteFunc(slices.Clone(e.Hosts), func(h model.HostStatus) bool { return !envops.IsAvailable(h) })
	return envops.IsServedByAll(e)
}

// explainUnreachable adds how to open the site by hand, if a killed run may have left it closed.
func (m *mover) explainUnreachable(ctx context.Context, cause error) error {
	e, err := m.fleet.Read(ctx, m.Environment)
	if err != nil || e.Maintenance == nil || e.Settings.External != nil || !errors.Is(cause, errRefused) {
		return cause
	}
	why, _ := describe(cause)
	return errRefused.Because("%s", why).Hinted("to give an interrupted move up, start each stopped environment with " +
		"env deploy, the database first, and end its maintenance with env maintenance off; see: forgeyard env list")
}
