// This file brings a database elsewhere back, unless it has survived.

package revive

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func isExternal(e service.Environment) bool { return e.Settings.External != nil }

// needs reports whether an environment can start only after another: one that it uses, or a database elsewhere that
// it backs up before its migrations.
func needs(e, other service.Environment) bool {
	isOther := func(b service.MigrationBackup) bool { return b.Environment == other.Name }
	backsUp := isExternal(other) && slices.ContainsFunc(e.Settings.Rollout.Backups(), isOther)
	return backsUp || envops.Uses(e, other.Name)
}

// externalFirst orders the environments so that each follows those that it needs.
func externalFirst(environments []service.Environment) (ordered []service.Environment) {
	environments = envops.UsedFirst(environments)
	placed := map[string]bool{}
	var place func(e service.Environment)
	place = func(e service.Environment) {
		if placed[e.Name] {
			return
		}
		placed[e.Name] = true
		for _, other := range environments {
			if needs(e, other) {
				place(other)
			}
		}
		ordered = append(ordered, e)
	}
	for _, e := range environments {
		if isExternal(e) {
			place(e)
		}
	}
	isPlaced := func(e service.Environment) bool { return placed[e.Name] }
	return append(ordered, slices.DeleteFunc(environments, isPlaced)...)
}

// unrestoredNote warns of a database that only a task of the user's backs up, or returns "".
func unrestoredNote(e service.Environment) string {
	for _, b := range e.Settings.Rollout.Backups() {
		if b.Task != service.BackupTask {
			return "the database of " + e.Name + " was not restored, because it has only the dumps of the task " +
				b.Task + " of " + b.Environment + "; if it was lost too, restore it from those yourself"
		}
	}
	return ""
}

// restoreIfEmpty has a database elsewhere judged, and restored if it is empty.
func restoreIfEmpty(ctx context.Context, s installer.Session, r Revival) error {
	e, err := s.AwaitStart(ctx, r.Environment, envops.IsServed)
	if err != nil {
		return err
	}
	s.Note("%s: restoring its newest backup, unless its database has survived", r.Environment)
	request := service.RestoreRequest{Snapshot: r.Snapshot, IfEmpty: true, OldHomeIsOff: r.Moved}
	rollout, err := s.RequestRestore(ctx, r.Environment, request)
	if err == nil {
		rollout, err = s.AwaitRollout(ctx, rollout.ID)
	}
	switch {
	case err != nil:
		return err
	case rollout.Survived:
		s.Note("%s: its database has survived, and stays as it is; to replace it by its newest backup: "+
			"forgeyard env restore %[1]s", r.Environment)
	case rollout.Disputed:
		return errors.New(rollout.Reason)
	case rollout.State != service.Live:
		return fmt.Errorf("%w; if the database has a new URL, store that for its application, and run: "+
			"forgeyard secret set %s --env %s --restart",
			&envops.NotLiveError{Rollout: rollout}, e.Settings.External.URLSecret, r.Environment)
	case rollout.Receipt != nil && rollout.Receipt.Warning != "":
		s.Note("warning: %s: %s", r.Environment, rollout.Receipt.Warning)
	}
	return nil
}

// refit starts an application that the judgement of its database holds back, in the version that fits the data and with
// its newest URL. It does so by a rollback, because any other rollout would first start the recovered instance.
func refit(ctx context.Context, s installer.Session, name string) error {
	e, err := s.Read(ctx, name)
	if err != nil || !e.AwaitsDatabase || !envops.IsStarted(e) {
		return err
	}
	version := e.Live.Version
	if m := e.Mismatch; m != nil && m.TakenBack {
		problem, _ := m.Explain(name)
		if m.Fits == "" || m.FailedWatch {
			return fmt.Errorf("%s; ship a fix of %s after you have run: forgeyard env stop %s", problem, version, name)
		}
		s.Note("%s: the migration of %s was taken back after this backup, so %s starts", name, version, m.Fits)
		version = m.Fits
	}
	return s.Act(ctx, name, service.Rollback, service.RolloutRequest{Version: version})
}
