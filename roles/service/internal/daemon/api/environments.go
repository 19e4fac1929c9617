// This file describes, lists and deletes environments.

package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/copies"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// hostStatuses lists the hosts that the environment selects, and other hosts that still run one of its processes. Each status
// has the host's step in the given rollout, which may be nil.
func (p place) hostStatuses(in *record.Rollout) []model.HostStatus {
	statuses := []model.HostStatus{}
	for _, h := range p.Hosts {
		r, reported := p.Reports[h.Name]
		member, takesPart := p.Member(h), in != nil && in.State == model.Running && slices.Contains(in.Progress.Hosts, h.Name)
		if p.Waits(h.Name) && !takesPart && r.Serving == "" || !member && !h.Carries(p.Settings.Hosts) && !takesPart && (!reported || r.Left) {
			continue
		}
		s := model.HostStatus{
			Name: h.Name, Present: h.Present, Version: r.Version, Revision: r.Revision, Healthy: r.Healthy, Restarts: r.Restarts, Watching: r.Watching,
			Holds: p.Holds(r), Rejected: r.Rejected, Problem: r.Problem, Warning: cmp.Or(r.Warning, p.newVolumesWarning(h)),
			GaveUp:    r.GaveUp && p.Live != nil && p.Orders[h.Name].Wanted.Live == p.Live.ID && r.Stamp.Compare(p.Orders[h.Name].Stamp) >= 0,
			Current:   member && r.Decision == p.Live.ID && r.Serving == p.Live.Instance && !r.Switching,
			Processes: r.Processes, ProcessRestarts: restartsInWords(r.ProcessRestarts), Stopping: h.Stopping,
			Unknown: h.Unknown,
		}
		if s.Current && p.Live.Action == model.Stop {
			s.Exited, s.Remains, s.Current = r.Exited, r.Remains, r.Remains == ""
		}
		s.Unkept, _ = r.WarningOf(wire.WarnUnkeptVolume)
		_, s.UnkeptChanged = r.WarningOf(wire.WarnUnkeptChanged)
		s.Disk = model.FullestDisk(withoutContents(h.DisksOf(p.Name)))
		s.Usage = h.Usage.Only(func(environment string) bool { return environment == p.Name })
		if member && h.Present {
			s.Problem = cmp.Or(p.Incapable([]string{h.Name}, p.Live.Needs()), s.Problem)
		}
		if member && r.Serving == "" && p.Serves() {
			s.Problem = cmp.Or(p.Awaited.Obstacle(p.Name), s.Problem)
		}
		if in != nil && r.Rollout == in.ID {
			s.Step, s.Failure = r.Step, r.Failure
			s.HealthCommandFailed = r.HealthCommandFailed
		}
		statuses = append(statuses, s)
	}
	return statuses
}

func (p place) document() model.Environment {
	latest := p.Running
	if latest == nil {
		latest = p.Newest
	}
	doc := model.Environment{Name: p.Name, Settings: p.Settings, SetBy: p.SetBy, SetAt: p.SetAt, Hosts: p.hostStatuses(latest)}
	doc.Tasks, doc.Domains, doc.Data = p.taskStatuses(), p.judged().DomainStates(), p.data()
	doc.Maintenance, doc.SettingsDigest = p.Maintenance, digestOf(p.Settings)
	doc.Routes = p.routes()
	for _, b := range p.EffectiveSettings().Rollout.Backups() {
		if b.Task == model.BackupTask {
			doc.BackupsFirst = append(doc.BackupsFirst, b.Environment)
		}
	}
	for _, h := range doc.Hosts {
		for _, w := range p.Reports[h.Name].Warnings {
			doc.Warnings = append(doc.Warnings, model.HostWarning{Host: h.Name, Code: string(w.Code), Text: w.Text, Uses: w.Uses})
		}
	}
	if p.Undo != nil {
		doc.Undoing = p.Undo.Version
	}
	doc.AwaitsData = p.Closure != nil && p.Serves() || p.AwaitsReturn(p.Generation)
	doc.LostUndo = p.LostUndo
	doc.AwaitsDatabase = p.Awaited.Has(p.Name)
	doc.PasswordMissing = p.Settings.Access != nil && p.Settings.Access.PasswordSecret != "" && p.PasswordVersion == 0
	domains := record.DigestOf(p.Domains)
	for _, h := range p.Hosts {
		// A host that has committed serves visitors before it reports so, and may be cut off in between.
		// The routes of a stopped environment still serve.
		r := p.Reports[h.Name]
		serves := r.Serving != "" || r.Step == model.Committed || r.Domains != ""
		if p.Member(h) && serves && r.Domains != domains {
			doc.AwaitingDomains = append(doc.AwaitingDomains, h.Name)
		}
		doc.KeptRules = append(doc.KeptRules, p.KeptRules(h.Name)...)
		if p.AwaitsRules(h, p.Generation) {
			doc.AwaitingRules = append(doc.AwaitingRules, h.Name)
		}
	}
	_, doc.Behind = p.Course(p.Now)
	if live := p.Live; live != nil && live.Ordinal > p.Since {
		doc.Live = new(live.Document())
		doc.Changed = p.Serves() && (live.Revision.Listen != p.Settings.Listen || p.VariablesPending() ||
			live.Revision.Routed != (p.Settings.Listen == "" && p.Settings.Public()) ||
			!maps.Equal(live.Revision.Count, p.Settings.Counts(live.Revision.Service)) || !maps.Equal(live.Revision.Limits, p.Settings.Limits) ||
			live.Revision.RedirectTo != p.Settings.RedirectTo || !maps.Equal(live.Revision.Uses, p.Settings.Uses) ||
			!sameLabels(live.Selector, p.Settings.Hosts) || live.Revision.Offline != p.Settings.IsOffline())
	}
	if latest != nil && latest != p.Live && latest.Ordinal > p.Since {
		doc.Latest = new(latest.Document())
	}
	return doc
}

func sameLabels(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

func (a API) listEnvironments(_ http.ResponseWriter, r *http.Request) (int, model.EnvironmentList, error) {
	list := model.EnvironmentList{Meta: meta("EnvironmentList"), Environments: []model.Environment{}}
	var alarms map[string]string
	s, counts, err := a.readWithErrors(r.Context())
	if err == nil && len(s.Environments) > 0 {
		err = a.Store.Batch(r.Context(), func(b *pgx.Batch) { query.Row(b, &alarms, record.OpenAlarmsSQL) })
	}
	if err != nil {
		return 0, list, err
	}
	mine := access.CallerOf(r.Context()).Scopes(access.EnvRead)
	find := func(_ context.Context, name string) (place, error) {
		if e := copies.Find(s, name); e != nil {
			return place{e, s}, nil
		}
		return place{}, model.ErrNoEnvironment
	}
	for _, j := range judge.Fleet(s, counts) {
		if e := j.Environment; e != nil && !e.Deleted && mine.Cover(e.Name) {
			doc := place{e, s}.document()
			doc.Health = j.Document(alarms)
			doc.State = doc.Summarize()
			if err := a.addUnsafeData(r.Context(), &doc, place{e, s}, find); err != nil {
				return 0, list, err
			}
			list.Environments = append(list.Environments, doc)
		}
	}
	if err := a.addPreviews(r.Context(), s, list.Environments); err != nil {
		return 0, list, err
	}
	for _, name := range slices.Sorted(maps.Keys(s.Unreadable)) {
		if mine.Cover(name) {
			settings := model.Settings{Name: name, Hosts: []string{}}
			list.Environments = append(list.Environments,
				model.Environment{Name: name, Settings: settings, Hosts: []model.HostStatus{}, Failure: s.Unreadable[name].Error()})
		}
	}
	return http.StatusOK, list, nil
}

func (a API) environment(ctx context.Context, name string) (int, model.Environment, error) {
	p, err := a.find(ctx, name)
	if err != nil {
		return 0, model.Environment{}, err
	}
	doc := p.document()
	doc.Meta, doc.Blocked = meta("Environment"), p.blocked(ctx)
	if refusal, isRefused := errors.AsType[*access.Fault](a.refuseToOpen(ctx, p)); isRefused {
		doc.StaysClosed = access.Advise(refusal)
	}
	if p.Serves() {
		doc.Secrets = p.Live.Revision.Service.Secrets
	}
	var counts []record.RequestCount
	var alarms map[string]string
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &alarms, record.OpenAlarmsSQL)
		query.Structs(b, &counts, record.RequestCountsSQL+`AND environment = $1 ORDER BY minute`, p.Name)
		record.QueueFailure(b, &doc.Failure, a.View(), p.Name)
	})
	if err != nil {
		return 0, doc, err
	}
	doc.Health = p.judged().Judge(counts).Document(alarms)
	doc.State = doc.Summarize()
	doc.LastHour = record.LastHour(counts, p.Now)
	if doc.Data != nil && doc.Data.Backup != nil {
		if doc.Data.Backup.Log, err = a.logStatus(ctx, p.Snapshot, p.Environment); err != nil {
			return 0, doc, err
		}
	}
	if err := a.addMigrationFacts(ctx, &doc, p); err != nil {
		return 0, doc, err
	}
	batch := func(fill func(*pgx.Batch)) error { return a.Store.Batch(ctx, fill) }
	if doc.UsedDown, err = p.ReadLiveOutages(batch, p.Environment); err != nil {
		return 0, doc, err
	}
	if err := a.addUnsafeData(ctx, &doc, p, a.find); err != nil {
		return 0, doc, err
	}
	if p.Settings.IsPreview() {
		preview, _, err := a.preview(ctx, name)
		if doc.Preview, preview.Settings = &preview, nil; err != nil {
			return 0, doc, err
		}
	}
	doc.NewerSecrets, err = a.newerSecrets(ctx, p)
	return http.StatusOK, doc, err
}

func (a API) showEnvironment(_ http.ResponseWriter, r *http.Request) (int, model.Environment, error) {
	return a.environment(r.Context(), nameOf(r))
}

func (a API) delete(_ http.ResponseWriter, r *http.Request) (int, model.Environment, error) {
	_, doc, err := a.environment(r.Context(), nameOf(r))
	if err != nil {
		return 0, doc, err
	}
	access.Describe(r.Context(), "environment/"+doc.Name, "")
	if doc.Settings.IsPreview() {
		err := a.ErasePreview(r.Context(), store.FenceIn(r.Context()), doc.Name, model.PreviewDeletion{})
		return http.StatusOK, doc, err
	} else if part := doc.Settings.Preview; part != nil {
		return 0, doc, errPartOfPreview(doc.Name, part.Of)
	}
	var owners, deleted []string
	err = a.Store.Batch(r.Context(), func(b *pgx.Batch) {
		b.Queue(lockRouteEndsSQL, doc.Name, []string{})
		query.Column(b, &owners, record.RouteOwnersSQL, doc.Name)
		query.Column(b, &deleted, record.DeleteSQL, doc.Name)
		if doc.Settings.IsDisposable() && a.View().Feature >= fsm.Feature14 {
			record.QueueForget(b, doc.Name, false)
		}
	})
	switch {
	case err != nil || len(deleted) > 0:
	case len(owners) > 0:
		err = errRouteRemains(r.Context(), doc.Name, owners[0])
	default:
		err = model.ErrState.Because("%s still runs a service, or has a rollout in progress", doc.Name).
			Hinted("stop it first: forgeyard env stop %s --wait", doc.Name)
	}
	a.Bus.Notify(events.Rollouts)
	return http.StatusOK, doc, err
}

// pageOf reads the pagination parameters. Unlike other lists, these routes have always treated a limit of 0 as the default limit.
func pageOf(r *http.Request) (limit, before int, err error) {
	if limit, err = number(r, "limit", 0, 500); err != nil {
		return 0, 0, err
	}
	before, err = number(r, "after", math.MaxInt, math.MaxInt)
	return cmp.Or(limit, 50), before, err
}

// number reads an integer query parameter, given its default and its maximum. Unlike access.QueryInt, it accepts 0, and fails with model.ErrInvalid.
func number(r *http.Request, name string, usual, most int) (int, error) {
	query := r.URL.Query()
	text := query.Get(name)
	if n, err := strconv.Atoi(text); err == nil && n == 0 {
		return 0, nil
	}
	n, err := access.QueryInt(query, name, usual, most)
	if err != nil {
		return 0, model.ErrInvalid.Because("%s: %.20q is not a number from 0 to %d", name, text, most)
	}
	return n, nil
}

func restartsInWords(byProcess map[string]int) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(byProcess)) {
		parts = append(parts, fmt.Sprintf("%s: %d", name, byProcess[name]))
	}
	return strings.Join(parts, ", ")
}
