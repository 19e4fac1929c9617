// This file stops and closes the environments of a move, and starts and opens them again.

package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// sites acts on the database's environment and its applications. It records what it is about to stop.
type sites struct {
	*session
	closedAt  time.Time // closedAt is zero unless this run has closed the site.
	closedFor time.Duration
}

// recordIntent waits for a running backup, makes sure that the plan still holds, and notes what is about to be stopped.
func (s *sites) recordIntent(ctx context.Context, p Plan) error {
	if err := s.fleet.AwaitCommands(ctx, s.Environment); err != nil {
		return err
	}
	all, err := s.fleet.List(ctx)
	if err != nil {
		return err
	}
	for _, e := range all {
		known := slices.ContainsFunc(p.facts.applications, func(a application) bool { return a.Name == e.Name })
		isAsPlanned := known && !isBusy(e) && envops.IsStarted(e) == slices.Contains(p.Stops, e.Name)
		if envops.Uses(e, s.Environment) && !isAsPlanned {
			return fmt.Errorf("somebody is changing %s", e.Name)
		}
	}
	for _, name := range p.Stops { // An undo may have run during the rehearsal, and a list does not show that.
		if e, err := s.fleet.Read(ctx, name); err != nil {
			return err
		} else if e.RunsUndone {
			return refuseUndone(e)
		}
	}
	return s.note(ctx, func(r *record) {
		r.Stopped, r.Closed, r.URLs = append([]string{s.Environment}, p.Stops...), p.closes, p.urls
		r.Ran = r.withRunning(all)
	})
}

func (s *sites) maintenanceReason() string { return "env replicate is moving " + s.Environment }

func (s *sites) closeSite(ctx context.Context, p Plan) error {
	s.closedAt = time.Now()
	return s.setMaintenance(ctx, s.applications(p.closes), s.maintenanceReason())
}

// closeServer closes the old server's port, so that a client which is not under uses cannot write after the copy.
func (s *sites) closeServer(ctx context.Context, p Plan) error {
	if !slices.Contains(p.closes, s.Environment) {
		return nil
	}
	return s.setMaintenance(ctx, []string{s.Environment}, s.maintenanceReason())
}

func (s *sites) stopServer(ctx context.Context) error {
	return s.fleet.Act(ctx, s.Environment, model.Stop, model.RolloutRequest{})
}

// stopAgain stops the applications that have started since the switch, because they would lose their password.
func (s *sites) stopAgain(ctx context.Context) error {
	names := s.applications(s.record.Stopped)
	environments, err := s.readAll(ctx, names)
	if err == nil {
		err = s.note(ctx, func(r *record) { r.Ran = r.withRunning(environments) })
	}
	if err != nil {
		return err
	}
	return s.stop(ctx, names)
}

func (s *sites) startApplications(ctx context.Context) error {
	names, err := s.withoutOthersStops(ctx, s.applications(s.record.Stopped))
	if err != nil {
		return err
	}
	return s.startWithNewURL(ctx, names)
}

func (s *sites) startWithNewURL(ctx context.Context, names []string) error {
	err := s.start(ctx, names)
	if err == nil || ctx.Err() != nil {
		return err
	}
	return errUnfinished.Because("an application does not start with its new URL: %v", err).
		Hinted("if its driver needs other options, repeat the command with --app-options; see: forgeyard env logs %s",
			cmp.Or(cmp.Or(names...), s.Environment))
}

func (s *sites) openSite(ctx context.Context) error {
	if err := s.endMaintenance(ctx, s.applications(s.record.Closed)); err != nil {
		return err
	}
	if !s.closedAt.IsZero() {
		s.closedFor = time.Since(s.closedAt).Round(time.Millisecond)
	}
	isApplication := func(name string) bool { return name != s.Environment }
	return s.note(ctx, func(r *record) {
		r.Stopped = slices.DeleteFunc(slices.Clone(r.Stopped), isApplication)
		r.Closed = slices.DeleteFunc(slices.Clone(r.Closed), isApplication)
	})
}

// giveUp starts again what a run has stopped, unless it has made the switch.
func (s *sites) giveUp(ctx context.Context) (hasSwitched bool, err error) {
	e, err := s.fleet.Read(ctx, s.Environment)
	if hasSwitched = e.Settings.External != nil; err != nil || hasSwitched || s.record.InUse {
		return hasSwitched, err
	}
	if err := s.old.cancelCopies(ctx); err != nil || len(s.record.Stopped) == 0 {
		return false, err
	}
	ours, err := s.withoutOthersStops(ctx, s.record.Stopped)
	if err != nil {
		return false, err
	}
	if !slices.Contains(ours, s.Environment) { // No application could start.
		return false, errFailed.Because("somebody has stopped %s", s.Environment).
			Hinted("start it: forgeyard env deploy %s --wait", s.Environment)
	}
	err = s.start(ctx, []string{s.Environment})
	if err == nil {
		err = s.endMaintenance(ctx, []string{s.Environment})
	}
	if err == nil {
		err = s.start(ctx, s.applications(ours))
	}
	if err == nil {
		err = s.endMaintenance(ctx, s.applications(s.record.Closed))
	}
	if err != nil {
		return false, err
	}
	// The new server may be what has failed. A later run then finds that these environments serve already.
	if err := s.note(ctx, func(r *record) { r.Stopped, r.Closed = nil, nil }); err != nil {
		s.Note("warning: %v", err)
	}
	return false, nil
}

func (s *sites) setMaintenance(ctx context.Context, names []string, reason string) error {
	return envops.InTurns(ctx, envops.Independent(names), func(i int) error {
		return s.fleet.RequestMaintenance(ctx, names[i], model.MaintenanceRequest{Reason: reason, Moves: s.Environment})
	})
}

// endMaintenance leaves a maintenance alone that somebody else has begun since the record was written.
func (s *sites) endMaintenance(ctx context.Context, names []string) error {
	environments, err := s.readAll(ctx, names)
	if err != nil {
		return err
	}
	var ours []string
	for _, e := range environments {
		// An environment without a maintenance is included, so that its hosts confirm an end that was interrupted.
		isOurs := e.Maintenance == nil || e.Maintenance.Reason == s.maintenanceReason()
		switch {
		case !isOurs || !slices.Contains(s.record.Closed, e.Name):
		case e.Maintenance != nil && envops.IsStopped(e):
			if err := s.leaveClosed(ctx, e.Name); err != nil {
				return err
			}
		default:
			ours = append(ours, e.Name)
		}
	}
	return s.setMaintenance(ctx, ours, "")
}

// leaveClosed turns the move's maintenance into an ordinary one, for a site that somebody else has stopped.
func (s *sites) leaveClosed(ctx context.Context, name string) error {
	s.Note("%s keeps its maintenance page; once it runs again, run: forgeyard env maintenance off %[1]s", name)
	return s.fleet.SetMaintenance(ctx, name, "it was stopped during the move of "+s.Environment)
}

// withoutOthersStops leaves out the environments that somebody else has stopped since an earlier run wrote the record.
// A stop counts as the command's own if it has replaced the recorded rollout.
func (s *sites) withoutOthersStops(ctx context.Context, names []string) (ours []string, err error) {
	if !s.closedAt.IsZero() { // This run has written the record.
		return names, nil
	}
	environments, err := s.readAll(ctx, names)
	if err != nil {
		return nil, err
	}
	for _, e := range environments {
		if envops.IsStopped(e) {
			history, err := envops.Ask(ctx, func(ctx context.Context) (model.RolloutList, error) {
				return s.API.Rollouts(ctx, e.Name, client.Page{Limit: 100})
			})
			if err != nil {
				return nil, err
			}
			isEarlier := func(r model.Rollout) bool { return r.State == model.Live && r.ID != e.Live.ID }
			i := slices.IndexFunc(history.Rollouts, isEarlier)
			if i < 0 || history.Rollouts[i].ID != s.record.Ran[e.Name] {
				s.Note("%s stays stopped, because this command has not stopped it", e.Name)
				continue
			}
		}
		ours = append(ours, e.Name)
	}
	return ours, nil
}

func (s *sites) stop(ctx context.Context, names []string) error {
	environments, err := s.readAll(ctx, names)
	if err != nil {
		return err
	}
	turns := envops.StopOrder(environments)
	return envops.InTurns(ctx, turns, func(i int) error {
		e, err := s.fleet.Stop(ctx, turns[i].Environment)
		if err == nil && !envops.IsStopped(e) {
			return errors.New("somebody has started it again")
		}
		return err
	})
}

// start runs each environment as it ran last, with its newest secrets. Unlike a deployment, that runs no migration,
// takes no backup, and applies no settings that are waiting.
func (s *sites) start(ctx context.Context, names []string) error {
	environments, err := s.readAll(ctx, names)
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
	return envops.InTurns(ctx, turns, func(i int) error { return s.startOne(ctx, turns[i].Environment) })
}

func (s *sites) startOne(ctx context.Context, name string) error {
	e, err := s.fleet.Read(ctx, name)
	hasNewURL := func(secret string) bool { return s.record.InUse && s.record.URLs[name][secret] != "" }
	switch {
	case err != nil:
	case envops.IsStopped(e):
		err = s.fleet.Act(ctx, name, model.Rollback, model.RolloutRequest{})
	case slices.ContainsFunc(e.NewerSecrets, hasNewURL):
		err = s.fleet.Act(ctx, name, model.Restart, model.RolloutRequest{})
	}
	if err == nil {
		_, err = s.fleet.AwaitStart(ctx, name, isServedByAvailable)
	}
	return err
}

// applications returns the names without that of the database.
func (s *session) applications(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == s.Environment })
}

// readAll returns those of the named environments that still exist.
func (s *session) readAll(ctx context.Context, names []string) ([]model.Environment, error) {
	all, err := s.fleet.List(ctx)
	return slices.DeleteFunc(all, func(e model.Environment) bool { return !slices.Contains(names, e.Name) }), err
}
