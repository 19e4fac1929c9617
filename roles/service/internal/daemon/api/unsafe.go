// This file tells an environment's readers that its data is not safe, also if another environment holds that data.

package api

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// backupProblem returns what is wrong with the backups of an environment, or "". `isJudged` is true if the
// environment's own health has that problem.
func (a API) backupProblem(ctx context.Context, p place) (problem string, isJudged bool, err error) {
	if p.Settings.Backup == nil {
		return "", false, nil
	}
	if health := p.judged().Judge(nil).Document(nil); health != nil {
		for _, found := range health.Problems {
			if found.Code == judge.CodeNoBackup {
				return found.Detail, true, nil
			}
		}
	}
	if !p.IsExternal() {
		return "", false, nil
	}
	log, err := a.logStatus(ctx, p.Snapshot, p.Environment) // The WAL of Patroni has an alarm of the whole fleet.
	if err != nil || log == nil || log.Current || log.SafeUntil.IsZero() {
		return "", false, err
	}
	stamp := func(t time.Time) string { return t.UTC().Format(time.DateTime + " UTC") }
	return "the continuous backup is " + log.Summary(stamp), false, nil
}

// addUnsafeData completes a document. `find` returns the environments that it uses.
func (a API) addUnsafeData(
	ctx context.Context, doc *model.Environment, p place, find func(context.Context, string) (place, error),
) error {
	if !p.Serves() {
		return nil
	}
	own, isJudged, err := a.backupProblem(ctx, p)
	if doc.BackupIsBehind = own != ""; own != "" && !isJudged {
		doc.UnsafeData = []string{own}
	}
	for _, name := range slices.Compact(slices.Sorted(maps.Values(p.Live.Revision.Uses))) {
		if err != nil || name == p.Name {
			continue
		}
		var used place
		var problem string
		if used, err = find(ctx, name); err == nil {
			problem, _, err = a.backupProblem(ctx, used)
		} else if _, isRefusal := errors.AsType[*access.Fault](err); isRefusal { // It was deleted, or is unreadable.
			err = nil
		}
		if problem == "" {
			continue
		} else if !access.CallerOf(ctx).MayOn(access.EnvRead, name) {
			problem = "its backup has a problem"
		}
		doc.BackupIsBehind = true
		doc.UnsafeData = append(doc.UnsafeData, fmt.Sprintf("it uses %s, where %s", name, problem))
	}
	return err
}
