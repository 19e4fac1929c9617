// This file lists the steps of a move, and carries them out.

package replicate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/spread"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recipe"
	secrets "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (m *mover) steps(p Plan) []operation.Step {
	var steps operation.Steps
	m.plan, m.result.Plan = p, p
	// A repeated run may correct the options of applications that have not started.
	copies, corrects := !p.Switched, m.AppOptions != "" && len(m.applications(m.record.Stopped)) > 0
	givesURLs := !m.record.InUse || corrects
	steps.AddIf(m.record.role == "", "create-role", m.Environment, m.createRole)
	steps.AddIf(m.record.InUse && corrects, "stop-applications", m.Environment, m.stopAgain)
	steps.AddIf(givesURLs, "set-password", m.Environment, m.setPassword)
	steps.AddIf(copies, "rehearse", m.Environment, m.rehearse)
	steps.AddIf(copies, "empty-database", m.Environment, m.emptyDatabase)
	steps.AddIf(copies, "record-intent", m.Environment, m.recordIntent)
	steps.AddIf(copies, "close-site", m.Environment, m.closeSite)
	steps.AddIf(copies, "stop-applications", m.Environment, func(ctx context.Context) error {
		return m.stop(ctx, p.Stops)
	})
	steps.AddIf(copies, "copy", m.Environment, m.copyFinally)
	steps.AddIf(copies, "stop-server", m.Environment, func(ctx context.Context) error {
		return m.fleet.Act(ctx, m.Environment, model.Stop, model.RolloutRequest{})
	})
	steps.AddIf(copies, "switch", m.Environment, m.makeSwitch)
	steps.AddIf(givesURLs, "store-urls", m.Environment, m.storeURLs)
	steps.Add("start-applications", m.Environment, m.startApplications)
	steps.Add("open-site", m.Environment, m.openSite)
	steps.Add("start-backups", m.Environment, m.startBackups)
	steps.AddIf(p.Switched && len(p.Secrets) > 0, "correct-urls", m.Environment, m.correctURLs)
	steps.Add("edit-file", m.Environment, m.editDatabaseFile)
	// The database needs its backup even if an application does not spread.
	steps = append(steps, operation.Step{Name: "spread", Do: m.spread, OnFailure: operation.Continue})
	steps.Add("back-up", m.Environment, m.backUp)
	steps.Add("drill", m.Environment, m.drill)
	return steps
}

func (m *mover) rehearse(ctx context.Context) error {
	m.Progress("%s: rehearsing the copy", m.Environment)
	refused, err := m.createDatabase(ctx)
	if err != nil {
		return err
	}
	for _, setting := range refused {
		m.Note("warning: the new database does not get the setting %s", setting)
	}
	if err := m.copyRows(ctx, false); err != nil {
		return fmt.Errorf("the rehearsal has failed: %w", err)
	}
	return nil
}

func (m *mover) emptyDatabase(ctx context.Context) error {
	_, err := m.createDatabase(ctx) // The rehearsal has named the refused settings.
	return err
}

// recordIntent waits for a running backup, makes sure that the plan still holds, and notes what is about to be stopped.
func (m *mover) recordIntent(ctx context.Context) error {
	if err := m.fleet.AwaitCommands(ctx, m.Environment); err != nil {
		return err
	}
	all, err := m.fleet.List(ctx)
	if err != nil {
		return err
	}
	for _, e := range all {
		known := slices.ContainsFunc(m.plan.facts.applications, func(a application) bool { return a.Name == e.Name })
		isAsPlanned := known && !isBusy(e) && envops.IsStarted(e) == slices.Contains(m.plan.Stops, e.Name)
		if envops.Uses(e, m.Environment) && !isAsPlanned {
			return fmt.Errorf("somebody is changing %s", e.Name)
		}
	}
	for _, name := range m.plan.Stops { // An undo may have run during the rehearsal, and a list does not show that.
		if e, err := m.fleet.Read(ctx, name); err != nil {
			return err
		} else if e.RunsUndone {
			return refuseUndone(e)
		}
	}
	return m.note(ctx, func(r *record) {
		r.Stopped, r.Closed, r.URLs = append([]string{m.Environment}, m.plan.Stops...), m.plan.closes, m.plan.urls
		r.Ran = r.withRunning(all)
	})
}

// stopAgain stops the applications that have started since the switch, because they would lose their password.
func (m *mover) stopAgain(ctx context.Context) error {
	names := m.applications(m.record.Stopped)
	environments, err := m.readAll(ctx, names)
	if err == nil {
		err = m.note(ctx, func(r *record) { r.Ran = r.withRunning(environments) })
	}
	if err != nil {
		return err
	}
	return m.stop(ctx, names)
}

func (m *mover) maintenanceReason() string { return "env replicate is moving " + m.Environment }

func (m *mover) closeSite(ctx context.Context) error {
	m.closedAt = time.Now()
	return m.setMaintenance(ctx, m.applications(m.plan.closes), m.maintenanceReason())
}

// copyFinally first closes the old server's port, so that a client which is not under uses cannot write after the copy.
func (m *mover) copyFinally(ctx context.Context) error {
	m.Progress("%s: copying", m.Environment)
	if slices.Contains(m.plan.closes, m.Environment) {
		if err := m.fleet.SetMaintenance(ctx, m.Environment, m.maintenanceReason()); err != nil {
			return err
		}
	}
	if err := m.copyRows(ctx, true); err != nil {
		return fmt.Errorf("the copy has failed: %w", err)
	}
	return nil
}

// makeSwitch is the one step that cannot be taken back.
func (m *mover) makeSwitch(ctx context.Context) error {
	e, err := m.fleet.Read(ctx, m.Environment)
	if err != nil {
		return err
	}
	change := m.plan.change(e)
	_, err = envops.Ask(ctx, func(ctx context.Context) (model.Environment, error) {
		return m.API.ChangeEnvironment(ctx, change)
	})
	return err
}

func (m *mover) storeURLs(ctx context.Context) error {
	if err := m.storeURLsOf(ctx, slices.Sorted(maps.Keys(m.record.URLs))); err != nil {
		return err
	}
	return m.note(ctx, func(r *record) { r.InUse = true })
}

func (m *mover) storeURLsOf(ctx context.Context, names []string) error {
	for _, name := range names {
		request := secrets.SetRequest{Scope: secrets.Scope{Environment: name}, Values: map[string]string{}}
		for secret, address := range m.record.URLs[name] {
			if name != m.Environment {
				address = withOptions(address, m.appOptions())
			}
			request.Values[secret] = withPassword(address, m.password)
		}
		if _, err := envops.Ask(ctx, func(ctx context.Context) (secrets.Change, error) {
			return m.API.SetSecrets(ctx, request)
		}); err != nil {
			return fmt.Errorf("%s has not got its URL: %s", name, envops.Explain(err))
		}
	}
	return nil
}

// correctURLs gives new options to applications that serve. It keeps the password, so that the site stays open.
func (m *mover) correctURLs(ctx context.Context) error {
	own, err := m.Exec(ctx, m.Environment, "", "sh", "-c", `printf %s "$`+urlSecret+`"`)
	if err != nil {
		return fmt.Errorf("its URL cannot be read: %s", envops.Explain(err))
	}
	// The error is ignored, because it would quote the password, and the check below covers it.
	if u, _ := url.Parse(strings.TrimSpace(own)); u != nil {
		m.password, _ = u.User.Password()
		if withPassword(m.record.URLs[m.Environment][urlSecret], m.password) != strings.TrimSpace(own) {
			m.password = ""
		}
	}
	names := slices.Sorted(maps.Keys(m.plan.Secrets))
	if m.password == "" {
		return errUnfinished.Because("its URL has changed since, so the applications keep theirs").
			Hinted("store each URL with its options yourself: forgeyard secret set %s --env %s --restart",
				m.plan.Secrets[names[0]][0], names[0])
	}
	if err := m.storeURLsOf(ctx, names); err != nil {
		return err
	}
	environments, err := m.readAll(ctx, names)
	if err != nil {
		return err
	}
	var started []string
	for _, e := range environments {
		if envops.IsStarted(e) {
			started = append(started, e.Name)
		}
	}
	return m.startWithNewURL(ctx, started)
}

func (m *mover) startApplications(ctx context.Context) error {
	names, err := m.withoutOthersStops(ctx, m.applications(m.record.Stopped))
	if err != nil {
		return err
	}
	return m.startWithNewURL(ctx, names)
}

func (m *mover) startWithNewURL(ctx context.Context, names []string) error {
	err := m.start(ctx, names)
	if err == nil || ctx.Err() != nil {
		return err
	}
	return errUnfinished.Because("an application does not start with its new URL: %v", err).
		Hinted("if its driver needs other options, repeat the command with --app-options; see: forgeyard env logs %s",
			cmp.Or(cmp.Or(names...), m.Environment))
}

func (m *mover) openSite(ctx context.Context) error {
	if err := m.endMaintenance(ctx, m.applications(m.record.Closed)); err != nil {
		return err
	}
	if !m.closedAt.IsZero() {
		m.result.Closed = model.Duration(time.Since(m.closedAt).Round(time.Millisecond))
	}
	isApplication := func(name string) bool { return name != m.Environment }
	return m.note(ctx, func(r *record) {
		r.Stopped = slices.DeleteFunc(slices.Clone(r.Stopped), isApplication)
		r.Closed = slices.DeleteFunc(slices.Clone(r.Closed), isApplication)
	})
}

// startBackups deploys the environment as a database elsewhere. Its host then sets the old server's files aside.
func (m *mover) startBackups(ctx context.Context) error {
	e, err := m.fleet.Read(ctx, m.Environment)
	if err == nil && envops.IsStopped(e) {
		_, err = m.fleet.AwaitStop(ctx, m.Environment)
	}
	if err == nil && e.Maintenance != nil {
		err = m.fleet.SetMaintenance(ctx, m.Environment, "")
	}
	if err == nil && (envops.IsStopped(e) || m.Version != "" && m.Version != e.Live.Version) {
		err = m.fleet.Act(ctx, m.Environment, model.Deploy, model.RolloutRequest{Version: m.Version})
	}
	if err == nil {
		err = m.startOne(ctx, m.Environment)
	}
	if err != nil {
		return fmt.Errorf("its backups have not started: %s", envops.Explain(err))
	}
	return m.note(ctx, func(r *record) { r.Stopped, r.Closed = nil, nil })
}

func (m *mover) editDatabaseFile(ctx context.Context) error {
	e, err := m.fleet.Read(ctx, m.Environment)
	if err != nil {
		return err
	}
	edited, isDone := recipe.MakeFileExternal(m.Environment, *e.Settings.External)
	m.result.Edited = append(m.result.Edited, edited...)
	if !isDone {
		m.result.Unedited = append(m.result.Unedited, fmt.Sprintf("the fleet refuses the old environment.yaml of %s; "+
			"replace it by the output of: forgeyard env settings %[1]s", m.Environment))
	}
	return nil
}

func (m *mover) spread(ctx context.Context) error {
	e, err := m.fleet.Read(ctx, m.Environment)
	if err != nil || len(e.Hosts) == 0 {
		return err
	}
	if m.result.Spread, err = spread.From(ctx, m.API, e.Hosts[0].Name, m.Progress); err != nil {
		return err
	}
	// An interrupted run may have changed the settings, and not the files.
	m.result.Spread.Changed = nil
	for _, name := range m.applications(m.result.Spread.Everywhere) {
		edited, isDone := recipe.AllowAbsentHost(name)
		m.result.Edited = append(m.result.Edited, edited...)
		if !isDone {
			m.result.Spread.Changed = append(m.result.Spread.Changed, name)
		}
	}
	return nil
}

func (m *mover) backUp(ctx context.Context) error {
	m.Progress("%s: backing up", m.Environment)
	return m.fleet.BackUp(ctx, m.Environment)
}

func (m *mover) drill(ctx context.Context) error {
	m.Progress("%s: restoring that backup in a drill", m.Environment)
	ended, err := m.fleet.RunTask(ctx, m.Environment, model.BackupDrillTask)
	if err != nil {
		return err
	}
	if ended.State != model.CommandSucceeded {
		return fmt.Errorf("its drill has failed: %s", ended.Reason)
	}
	e, err := m.fleet.Read(ctx, m.Environment)
	if err == nil && e.Data != nil && e.Data.Backup != nil {
		m.result.Snapshot, m.result.SetAside = e.Data.Backup.Last, e.Data.SetAside
	}
	return err
}
