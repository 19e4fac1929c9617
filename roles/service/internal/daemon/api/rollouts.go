// This file requests, aborts and reads rollouts.

package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// A builder makes the rollout request for one action. version is "" if the caller has named none.
type builder func(ctx context.Context, p place, version string) (record.Request, error)

// request returns a handler that creates a rollout request with the given builder, and stores it.
func (a API) request(action model.Action, build builder) http.Handler {
	return access.JSON(func(w http.ResponseWriter, r *http.Request) (int, model.Rollout, error) {
		var in model.RolloutRequest
		if err := access.ReadJSON(w, r, &in); err != nil {
			return 0, model.Rollout{}, err
		}
		if in.Absent != nil && *in.Absent < 0 {
			return 0, model.Rollout{}, model.ErrInvalid.Because("the field `absent` must be 0 or more")
		}
		if in.Shipment != nil && (action != model.Deploy || in.Shipment.Environment != nameOf(r)) {
			return 0, model.Rollout{}, model.ErrInvalid.Because("shipment: only a deployment to the shipment's environment accepts it")
		}
		if in.DropVolumes != nil && action != model.Deploy {
			return 0, model.Rollout{}, model.ErrInvalid.Because("drop_volumes: only a deployment accepts it")
		}
		return a.requestOnce(r, fmt.Sprintf("%s %s %s", action, nameOf(r), in.Version), in, build)
	})
}

// requestOnce calls build() and stores the rollout request that it returns. If the caller has already used
// the same idempotency key for a request with the same summary, it returns that earlier rollout instead.
func (a API) requestOnce(r *http.Request, summary string, in model.RolloutRequest, build builder) (int, model.Rollout, error) {
	key, err := access.IdempotencyKey(r)
	if err != nil {
		return 0, model.Rollout{}, err
	}
	if err := a.available(); err != nil {
		return 0, model.Rollout{}, err
	}
	ctx, summary := r.Context(), store.Text(summary, 500)
	// Look up the idempotency key first. Otherwise a retried rollback request would go back one more revision.
	if doc, found, err := a.repeated(ctx, caller(r), key, summary); found || err != nil {
		return http.StatusOK, doc, err
	}
	id, err := a.store(r, build, in, key, summary)
	if err != nil { // The error may mean that a concurrent retry of this request was stored first.
		if doc, found, again := a.repeated(ctx, caller(r), key, summary); found {
			return http.StatusOK, doc, again
		}
		return 0, model.Rollout{}, err
	}
	doc, err := a.rollout(ctx, id)
	detail := fmt.Sprintf("rollout %s %s", id, doc.Version)
	if in.SkipBackup {
		detail += ", without a backup before its migration"
	}
	if len(doc.DroppedVolumes) > 0 {
		detail += ", without the volumes " + record.Names(doc.DroppedVolumes)
	}
	access.Describe(ctx, "environment/"+nameOf(r), detail)
	return http.StatusCreated, doc, err
}

// store stores a request. It checks a shipment again if another rollout was requested between the checks and the write.
func (a API) store(r *http.Request, build builder, in model.RolloutRequest, key, summary string) (id string, err error) {
	for range maxAttempts {
		if id, err = a.tryToStore(r, build, in, key, summary); !errors.Is(err, errOvertaken) {
			return id, err
		}
	}
	return "", model.ErrState.Because("%s keeps getting other requests, so nothing was deployed", nameOf(r)).Hinted("repeat the command")
}

var errOvertaken = errors.New("the environment has changed since it was read")

func (a API) checkShipment(ctx context.Context, p place, s model.Shipment, version string) error {
	// After a restore of the database, only the hosts know that the kept image has been replaced.
	if host := p.Holder(); host != "" && s.CheckKeptImage(p.Reports[host].Version, version) != nil {
		return p.refuseHold()
	}
	if a.CheckShipment == nil {
		return nil
	}
	return a.CheckShipment(ctx, s, version)
}

func (a API) tryToStore(r *http.Request, build builder, in model.RolloutRequest, key, summary string) (id string, err error) {
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return "", err
	}
	if in.Expect != nil && in.Expect.Live != p.liveID() {
		return "", model.ErrUnexpected.Because("another rollout has gone live in %s since the plan was shown", p.Name)
	}
	request, err := build(r.Context(), p, in.Version)
	if err != nil {
		return "", err
	}
	if in.Expect != nil && !expects(*in.Expect, request) {
		return "", model.ErrUnexpected.Because("the settings of %s have changed since the plan was shown", p.Name)
	}
	if err := p.refuseDuringUndo(); err != nil && request.Action != model.Stop {
		return "", err
	}
	if err := p.refuseWhileClosed(r.Context()); err != nil && !p.takesWhileClosed(request) {
		return "", err
	}
	if refusal := p.CheckHiddenSecrets(request.Overlay); refusal != nil {
		return "", refusal
	}
	if loss := p.UnkeptLoss(request); loss != "" && !in.DiscardUnkept {
		return "", model.ErrUnkept.Because("%s", loss)
	}
	request.ID, request.By, request.Key, request.Summary = ulid.Make().String(), caller(r), key, summary
	request.Policy.Absent = *cmp.Or(in.Absent, &request.Policy.Absent)
	if in.SkipBackup {
		request.Policy.BackupFirst = nil
	}
	if in.DropVolumes != nil { // Other names are ignored, so that the request can be repeated once the volume is gone.
		unnamed := func(name string) bool { return !slices.Contains(*in.DropVolumes, name) }
		request.DroppedVolumes = slices.DeleteFunc(p.VolumesMissingFrom(*request.Revision), unnamed)
	}
	if in.Shipment != nil {
		if err := a.checkShipment(r.Context(), p, *in.Shipment, request.Revision.Version); err != nil {
			return "", err
		}
	}
	if in.Shipment != nil || in.Expect != nil {
		request.Unless = new(p.LastOrdinal())
	}
	var stored bool
	err = a.storeRequest(r.Context(), request, func(b *pgx.Batch) {
		request.Queue(b)
		query.Row(b, &stored, `SELECT EXISTS (SELECT FROM forge.rollouts WHERE id = $1)`, request.ID)
	})
	if err == nil && !stored {
		return "", errOvertaken
	}
	if query.State(err) == record.ReleaseDeleted {
		err = model.ErrState.Because("the release of that revision has been deleted").
			Hinted("deploy another one; see: forgeyard release list %s", p.Settings.Project())
	}
	a.Bus.Notify(events.Rollouts)
	return request.ID, err
}

// liveID returns the id of the rollout that the environment's document calls live, or "".
func (p place) liveID() string {
	if p.Live == nil || p.Live.Ordinal <= p.Since {
		return ""
	}
	return p.Live.ID
}

func expects(e model.Expectation, r record.Request) bool {
	return e.Revision == "" || r.Revision == nil || r.Revision.ID == e.Revision
}

func (a API) repeated(ctx context.Context, by, key, summary string) (doc model.Rollout, found bool, err error) {
	var earlier []struct{ ID, Summary string }
	if key != "" {
		err = a.Store.Batch(ctx, func(b *pgx.Batch) {
			query.Structs(b, &earlier, `SELECT id, request FROM forge.rollouts WHERE requested_by = $1 AND idempotency_key = $2`, by, key)
		})
	}
	switch {
	case err != nil || len(earlier) == 0:
		return doc, false, err
	case earlier[0].Summary != summary:
		return doc, true, model.ErrKeyReused.Because("idempotency key %q belongs to a different request, the rollout %s", key, earlier[0].ID)
	}
	doc, err = a.rollout(ctx, earlier[0].ID)
	return doc, true, err
}

// refuseHold returns an error if the database was restored from a backup, and a host runs a newer revision than the database
// knows. Call it for requests that name no version. They would use the database's live revision, and so downgrade that host.
func (p place) refuseHold() error {
	host := p.Holder()
	if host == "" {
		return nil
	}
	return model.ErrState.Because("%s runs %s, which the database lacks: the fleet has no record of that rollout",
		host, cmp.Or(p.Reports[host].Version, "nothing")).
		Hinted("choose the version to run: forgeyard env deploy %s VERSION", p.Name)
}

// version returns the version of the release that a rollout request should deploy.
func (p place) version(given string) (string, error) {
	if err := p.refuseHold(); err != nil && given == "" {
		return "", err
	}
	if given == "" && p.Served != nil {
		// Require an explicit version while another one is being rolled out. Defaulting to the live version would undo or supersede that rollout.
		for _, r := range p.Open() {
			if v := r.Revision.Version; v != "" && v != p.Served.Revision.Version {
				return "", model.ErrState.Because("%s has a rollout of %s in progress, so you must name the version to deploy", p.Name, v).
					Hinted("wait for it, or: forgeyard env deploy %s %s", p.Name, v)
			}
		}
		return p.Served.Revision.Version, nil
	}
	if given == "" && p.Publication.RolledBack {
		return "", model.ErrState.Because("%s is not running, and its channel points to %s, which was rolled back; name the version to deploy",
			p.Name, p.Published).
			Hinted("see: forgeyard env history %s", p.Name)
	}
	if version := cmp.Or(given, p.Published); version != "" {
		return version, nil
	}
	return "", model.ErrState.Because("%s is not running, so you must name the version to deploy", p.Name).
		Hinted("see: forgeyard release list %s", p.Settings.Project())
}

func (a API) deploy(ctx context.Context, p place, given string) (record.Request, error) {
	version, err := p.version(given)
	if err != nil {
		return record.Request{}, err
	}
	revision, err := a.Releases.Revision(ctx, p.Settings, version)
	if err == nil && given == "" && p.Served != nil && model.FilesDigest(revision.Files) != p.Served.FilesDigest {
		err = model.ErrState.Because("the release %s was deleted since it ran in %s, and has been created again with other files", version, p.Name).
			Hinted("name the version to deploy; see: forgeyard release list %s", p.Settings.Project())
	}
	if present, absent := p.Select(p.Settings.Hosts); err == nil && present == nil && absent == nil {
		err = model.ErrState.Because("%s", record.Obstacle(p.Settings.Hosts, nil, nil, 0)).Hinted("see: forgeyard host list")
	}
	if err == nil {
		err = record.RequireFeature(a.View(), wire.Needs(revision))
	}
	request := p.DeployRequest(revision)
	if err == nil {
		err = a.catchUp(ctx, p, &request, given != "")
	}
	return request, err
}

var errNoVersion = model.ErrInvalid.Because("version: only deploy and rollback accept a version")

func (a API) restart(_ context.Context, p place, version string) (record.Request, error) {
	switch {
	case version != "":
		return record.Request{}, errNoVersion
	case !p.Serves() && p.Served != nil:
		return record.Request{}, model.ErrState.Because("%s is not running", p.Name).
			Hinted("start %s again with: forgeyard env deploy %s", p.Served.Revision.Version, p.Name)
	case !p.Serves():
		return record.Request{}, model.ErrState.Because("%s is not running", p.Name).Hinted("start it with: forgeyard env deploy %s VERSION", p.Name)
	}
	return record.Request{Environment: p.Name, Action: model.Restart, From: p.Live.ID, Selector: p.Live.Selector, Policy: p.Settings.Rollout}, p.refuseHold()
}

func (a API) stop(_ context.Context, p place, version string) (record.Request, error) {
	if version != "" {
		return record.Request{}, errNoVersion
	}
	request := record.Request{Environment: p.Name, Action: model.Stop, Selector: p.Settings.Hosts}
	if p.Live != nil {
		request.Selector = p.Live.Selector
	}
	return request, nil
}

func (a API) rollout(ctx context.Context, id string) (model.Rollout, error) {
	var rows []record.Rollout
	var receipts []model.Receipt
	var undoneBy string
	var watchFailures []struct{ Host, Reason string }
	id = store.Text(id, 64)
	err := a.Store.Batch(ctx, func(b *pgx.Batch) { // the queries are ordered so that a finished rollout is always read with its receipt
		query.Structs(b, &rows, record.RolloutsSQL+`WHERE r.id = $1`, id)
		query.Column(b, &receipts, `SELECT receipt FROM forge.rollout_receipts WHERE rollout_id = $1`, id)
		query.Row(b, &undoneBy, `SELECT coalesce(min(id), '') FROM forge.rollouts WHERE undoes = $1 AND state IN ('waiting', 'running', 'live')`, id)
		query.Structs(b, &watchFailures, `SELECT host, reason FROM forge.watch_failures WHERE rollout = $1`, id)
	})
	if err == nil && len(rows) == 0 && len(receipts) > 0 {
		return fromReceipt(receipts[0]), nil
	}
	if err != nil {
		return model.Rollout{}, err
	}
	if len(rows) == 0 {
		return model.Rollout{}, access.ErrNotFound.Because("no rollout %s", id).Hinted("list them with: forgeyard env history NAME")
	}
	docs := []model.Rollout{rows[0].Document()}
	if err := a.markUndone(ctx, docs); err != nil {
		return model.Rollout{}, err
	}
	r, doc := rows[0], docs[0]
	doc.UndoneBy = undoneBy
	if err := a.addBackups(ctx, &doc, r); err != nil {
		return doc, err
	}
	if len(watchFailures) > 0 {
		failure := watchFailures[0]
		doc.WatchFailureHost = failure.Host
		doc.WatchFailure = failure.Host + ": " + failure.Reason
	}
	doc.Meta = meta("Rollout")
	if r.State.Final() && len(receipts) > 0 {
		doc.Receipt = &receipts[0]
	}
	s, err := a.read(ctx, r.Environment)
	if err != nil || len(s.Environments) == 0 {
		return doc, err
	}
	p := place{s.Environments[0], s}
	if slices.ContainsFunc([]*record.Rollout{p.Running, p.Live, p.Newest}, func(x *record.Rollout) bool { return x != nil && x.ID == id }) {
		_, absent := p.Place(p.Environment, r.Selector)
		doc.Hosts = slices.DeleteFunc(p.hostStatuses(&r), func(h model.HostStatus) bool {
			leftOut := slices.Contains(r.Progress.Absent, h.Name) || slices.Contains(absent, h.Name)
			// Keep the hosts that took part in the rollout. For a rollback or a stop, also keep the absent hosts,
			// because those actions apply to them too.
			return !slices.Contains(r.Progress.Hosts, h.Name) && !(r.Wins() && leftOut)
		})
	}
	err = a.addUndo(ctx, &doc, r, p)
	return doc, err
}

// fromReceipt describes a rollout from its receipt, after retention has deleted the rollout's own row.
func fromReceipt(r model.Receipt) model.Rollout {
	return model.Rollout{
		Meta: meta("Rollout"), ID: r.Rollout, Environment: r.Environment, Action: r.Action, Version: r.Version, Revision: r.Revision, State: r.Outcome,
		Reason: r.Reason, RequestedBy: r.RequestedBy, RequestedAt: r.StartedAt, FinishedAt: &r.FinishedAt, Snapshot: r.Snapshot, Receipt: &r,
		Backups: r.Backups,
	}
}

func (a API) abort(_ http.ResponseWriter, r *http.Request) (int, model.Rollout, error) {
	ctx, id := r.Context(), store.Text(r.PathValue("id"), 64)
	if err := a.Store.Batch(ctx, func(b *pgx.Batch) { record.QueueAbort(b, id, caller(r)) }); err != nil {
		return 0, model.Rollout{}, err
	}
	a.Bus.Notify(events.Rollouts)
	doc, err := a.rollout(ctx, id)
	if err != nil {
		return 0, doc, err
	}
	access.Describe(ctx, "environment/"+doc.Environment, "rollout "+id)
	if doc.AbortedBy == "" {
		err = model.ErrState.Because("rollout %s has already finished, in the state %s", id, doc.State).
			Hinted("to roll back the live version: forgeyard env rollback %s", doc.Environment)
	}
	return http.StatusOK, doc, err
}

func (a API) history(_ http.ResponseWriter, r *http.Request) (int, model.RolloutList, error) {
	list, name := model.RolloutList{Meta: meta("RolloutList"), Rollouts: []model.Rollout{}}, nameOf(r)
	limit, before, err := pageOf(r)
	if err != nil {
		return 0, list, err
	}
	if err := model.CheckName(name); err != nil {
		return 0, list, err
	}
	var rows []record.Rollout
	var known bool // known is true if the environment exists. A deleted environment can still have a history.
	err = a.Store.Batch(r.Context(), func(b *pgx.Batch) {
		query.Row(b, &known, `SELECT EXISTS (SELECT FROM forge.environments WHERE name = $1)`, name)
		query.Structs(b, &rows, record.RolloutsSQL+`WHERE r.environment = $1 AND r.ordinal < $2 ORDER BY r.ordinal DESC LIMIT $3`, name, before, limit+1)
	})
	if err == nil && !known {
		err = model.ErrNoEnvironment.Because("no environment %s", name)
	}
	if len(rows) > limit {
		rows, list.Next = rows[:limit], strconv.FormatInt(rows[limit-1].Ordinal, 10)
	}
	for _, row := range rows {
		list.Rollouts = append(list.Rollouts, row.Document())
	}
	if err == nil {
		err = a.markUndone(r.Context(), list.Rollouts)
	}
	return http.StatusOK, list, err
}
