// This file serves the routes that change where an environment's data is: restores from a backup, moves to another host, and the choice of the home host.

package api

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// backUpParameter is the query parameter that asks for backups of the discarded and the restored data.
const backUpParameter = "back_up"

// dataRoutes returns the API routes that restore an environment's data, move it, or set its home host.
// They require env.exec, the permission to read and change that data. A deploy-only token cannot use them.
func (a API) dataRoutes(environment string) []access.Route {
	post := func(verb string, h http.Handler, doc access.Doc) access.Route {
		return access.Route{
			Method: http.MethodPost, Pattern: environment + "/" + verb, Permission: access.EnvExec, Activity: access.Deployment, Audit: "env." + verb,
			Handler: h, Doc: &doc,
		}
	}
	key := []access.Parameter{access.Header(access.IdempotencyHeader, "A repeated request with this key returns the first rollout.")}
	return []access.Route{
		post("restore", access.JSON(a.restore), access.Doc{
			Summary: "Replace the volumes by a backup",
			Request: access.JSONOf[model.RestoreRequest](), Response: access.JSONOf[model.Rollout](),
			Parameters: append(slices.Clip(key),
				access.Query[bool](backUpParameter, "Afterwards, back up the replaced and the restored data.")),
		}),
		post("move", access.JSON(a.move), access.Doc{
			Summary: "Take the service and its volumes to another host",
			Request: access.JSONOf[model.MoveRequest](), Response: access.JSONOf[model.Rollout](), Parameters: key,
		}),
		post("home", access.JSON(a.setHome), access.Doc{
			Summary: "Choose the host that holds an environment's data, without copying any data",
			Request: access.JSONOf[model.HomeRequest](), Response: access.JSONOf[model.Environment](),
		}),
		{
			Method: http.MethodGet, Pattern: environment + "/restore-plan", Permission: access.EnvRead,
			Handler: access.JSON(a.planRestore),
			Doc: &access.Doc{
				Summary: "Which data a restore would take", Response: access.JSONOf[model.RestorePlan](),
				Parameters: []access.Parameter{
					access.Query[string]("snapshot", "The id of a snapshot or a moment, as in a restore."),
					access.Query[string]("to", "The target host, as in a restore."),
					access.Query[string]("from", "The environment whose backup is restored."),
				},
			},
		},
		{
			Method: http.MethodGet, Pattern: environment + "/snapshots", Permission: access.EnvRead, Handler: access.JSON(a.snapshots),
			Doc: &access.Doc{Summary: "The snapshots that the repository held after the last backup", Response: access.JSONOf[model.SnapshotList]()},
		},
	}
}

func (a API) restore(w http.ResponseWriter, r *http.Request) (int, model.Rollout, error) {
	var in model.RestoreRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Rollout{}, err
	}
	if err := in.Validate(); err != nil {
		return 0, model.Rollout{}, err
	}
	if in.Snapshot == "latest" {
		in.Snapshot = ""
	}
	summary := fmt.Sprintf("restore %s %s to %s from %s %s", nameOf(r), in.Snapshot, in.To, in.From, in.Version)
	return a.requestOnce(r, summary, model.RolloutRequest{Version: in.Version}, func(ctx context.Context, p place, version string) (record.Request, error) {
		source, err := a.backupSource(ctx, p, in.From)
		if err == nil {
			err = a.checkMoment(ctx, source, in.Snapshot)
		}
		if err != nil {
			return record.Request{}, err
		}
		if version == "" && source.Name == p.Name {
			if version, err = a.versionFitting(ctx, p, in.Snapshot); err != nil {
				return record.Request{}, err
			}
		}
		request, err := a.restoreRequest(ctx, p, cmp.Or(version, p.firstVersionFrom(source)), record.Restore{
			Action: model.Restore, To: in.To, Of: source.Name, Backup: *source.Settings.Backup, Snapshot: in.Snapshot, OldHomeIsOff: in.OldHomeIsOff,
			BacksUp: r.URL.Query().Get(backUpParameter) == "true", IfEmpty: in.IfEmpty || in.TakeOver,
			TakeOver: in.TakeOver, Absent: in.Absent,
		})
		if err == nil {
			err = a.closeForRestore(ctx, p, &request)
		}
		return request, err
	})
}

func (a API) move(w http.ResponseWriter, r *http.Request) (int, model.Rollout, error) {
	var in model.MoveRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Rollout{}, err
	}
	summary := fmt.Sprintf("move %s to %s", nameOf(r), in.To)
	return a.requestOnce(r, summary, model.RolloutRequest{}, func(ctx context.Context, p place, _ string) (record.Request, error) {
		source, err := a.backupSource(ctx, p, "")
		switch {
		case err != nil:
		case p.IsExternal():
			err = p.refuseHomeOfExternal()
		case in.To == "":
			err = model.ErrInvalid.Because("to: name the host that should hold the environment's data").Hinted("see: forgeyard host list")
		case !p.Serves() || !p.HasHome():
			err = model.ErrState.Because("%s is not running, or has no data host (home) to move from", p.Name).
				Hinted("start it first: forgeyard env deploy %s", p.Name)
		case in.To == p.Home.Host:
			err = model.ErrState.Because("%s already holds the data of %s", in.To, p.Name).Hinted("see: forgeyard env status %s", p.Name)
		default:
			return a.restoreRequest(ctx, p, "", record.Restore{Action: model.Move, To: in.To, Of: p.Name, Backup: *source.Settings.Backup})
		}
		return record.Request{}, err
	})
}

// backupSource returns the environment whose backup repository a request uses. That environment always has backup settings.
func (a API) backupSource(ctx context.Context, p place, from string) (_ place, err error) {
	if from != "" && from != p.Name {
		if !access.CallerOf(ctx).MayOn(access.EnvExec, from) {
			return place{}, access.ErrDenied.Because("restoring the data of %s needs the permission %s for that environment too", from, access.EnvExec)
		}
		if p, err = a.find(ctx, from); err != nil {
			return place{}, err
		}
	}
	if p.Settings.Backup == nil {
		return place{}, errNoBackup(p.Name)
	}
	return p, nil
}

// firstVersionFrom returns the version to deploy when data is restored into an environment that has never run. That is the version that
// `source`, the environment with the data, served last. It returns "" if p has run before, or if the two belong to different projects.
func (p place) firstVersionFrom(source place) string {
	if p.Served != nil || source.Served == nil || source.Settings.Project() != p.Settings.Project() {
		return ""
	}
	return source.Served.Revision.Version
}

func errNoBackup(environment string) error {
	return model.ErrNoBackup.Because("%s has no backup configured", environment)
}

// mayChangeHome refuses to change the home host while a rollout is in progress, or if the environment cannot have a home.
func (a API) mayChangeHome(p place) error {
	if err := a.available(); err != nil {
		return err
	}
	switch {
	case p.Settings.HomeIsOff():
		return model.ErrState.Because("%s has home: false, so each host has volumes of its own", p.Name).
			Hinted("remove that line from the environment's file, and run forgeyard env set again")
	// Refuse to change the home during a rollout. The exception is an automatic restart caused by a
	// dependency's new address: the change then simply waits for that restart.
	case p.Running != nil && p.Running.RequestedBy != record.ByAddress,
		slices.ContainsFunc(p.Waiting, func(r record.Rollout) bool { return r.Restore != nil }):
		return model.ErrState.Because("%s has a rollout in progress", p.Name).Hinted("wait for it, or: forgeyard env abort %s", p.Name)
	}
	return nil
}

// restoreRequest fills in the defaults of a restore or a move, and builds the rollout request for it.
func (a API) restoreRequest(ctx context.Context, p place, version string, t record.Restore) (request record.Request, err error) {
	if err := a.mayChangeHome(p); err != nil {
		return request, err
	}
	request = record.Request{Environment: p.Name, Action: model.Restart, Policy: model.Policy{Watch: new(model.Duration)}, Restore: &t}
	var revision model.Revision
	switch {
	case version != "" && !access.CallerOf(ctx).MayOn(access.EnvDeploy, p.Name):
		err = access.ErrDenied.Because("restoring with a different version also needs the permission %s", access.EnvDeploy)
	case version != "":
		revision, err = a.Releases.Revision(ctx, p.Settings, version)
		revision, request.Overlay = p.Complete(revision)
		request.Revision, request.Selector = &revision, p.Settings.Hosts
		request.DroppedVolumes = p.VolumesMissingFrom(revision)
	case p.Served == nil:
		err = model.ErrState.Because("%s has never run, so you must name the version to start", p.Name).
			Hinted("add --version; see: forgeyard release list %s", p.Settings.Project())
	default:
		revision = p.Served.Revision
		request.From, request.Selector = p.Served.ID, p.Live.Selector
		if err = p.refuseHold(); err == nil {
			err = p.refuseAbandoned()
		}
	}
	if err != nil {
		return request, err
	}
	if err := a.refuseExposure(ctx, p, revision, t.Of); err != nil {
		return request, err
	}
	t.Live, t.Home, t.Generation = p.LiveID, p.Home.Number, uint64(a.View().Generation)
	if p.IsExternal() {
		return request, a.completeExternalRestore(p, version, &t)
	}
	if t.IfEmpty {
		return request, model.ErrExternal.Because("if_empty and take_over apply only to an external database").
			Hinted("nothing was changed; leave them out")
	}
	if t.To, err = p.chooseTarget(cmp.Or(t.To, p.Home.Host), request.Selector); err != nil {
		return request, err
	}
	if ip, port, _ := net.SplitHostPort(revision.Listen); version == "" && p.Waits(t.To) && p.lacksAddress(t.To, ip) {
		next := "add --version " + revision.Version
		if t.Action == model.Move {
			next = "deploy"
		}
		return request, model.ErrState.Because("%s listens on %s, which is not the address of %s", p.Name, ip, t.To).
			Hinted("write listen: %s:%s in the environment's file, run env set, and then %s", model.PrivateAddress, port, next)
	}
	if t.Action == model.Restore {
		t.LoadsAhead, t.Newest = p.MayLoadAhead(revision), p.wantsLatestWrites(t)
		t.EndOfLog = t.Newest && revision.Service.HasLog() && t.Backup.TakesLog()
		t.LastInterim = t.Newest && revision.Service.AllowsInterims()
		t.RecordsSwitch = t.Of == p.Name && a.View().Feature >= fsm.Feature14
		t.BacksUp = t.BacksUp && p.backsUpOn(t.To)
		t.SavesDiscarded = t.BacksUp
	}
	t.OldHomeIsOff = t.OldHomeIsOff || p.homeIsRemoved()
	confirmed := t
	confirmed.OldHomeIsOff = true
	needs := wire.Needs(revision)
	if (t.Newest || model.IsMoment(t.Snapshot)) && revision.Service.HasJournal() && len(p.LastBackup.Log.Spans) > 0 {
		needs = append(needs, wire.Journal) // An older keeper would silently take the last snapshot.
	}
	if obstacle := p.RestoreObstacle(p.Environment, confirmed, request.Selector, needs); obstacle != "" {
		return request, model.ErrState.Because("%s", obstacle).Hinted("nothing was changed; see: forgeyard host list")
	}
	return request, p.requireOldHomeOff(t.To, t.OldHomeIsOff)
}

// backsUpOn reports whether a host has the environment's data, and this fleet has backed it up. A fleet that has just
// been recovered has not, so a trial of a recovery adds nothing to the original's repository.
func (p place) backsUpOn(host string) bool {
	hasData := p.Served != nil && p.Home.Host == host && p.Reports[host].Refusal == ""
	return hasData && p.NewestBackup() != nil && p.LastBackup.Generation == p.Generation
}

// lacksAddress reports whether ip differs from the host's known private address. It returns false for
// loopback and wildcard addresses, which work on any machine.
func (p place) lacksAddress(host, ip string) bool {
	parsed, own := net.ParseIP(ip), wire.PrivateAddressOf(p.Host(host))
	return parsed != nil && !parsed.IsUnspecified() && !parsed.IsLoopback() && own != "" && own != ip
}

// refuseAbandoned returns an error if the home host has given up starting the live version and still
// serves a different one. That happens after a failed rollback.
func (p place) refuseAbandoned() error {
	if r := p.Reports[p.Home.Host]; p.judged().HomeGaveUp() {
		return model.ErrState.Because("%s could not start %s, and still serves %s", p.Home.Host, p.Live.Revision.Version, r.Version).
			Hinted("first roll back to the version that is still served: forgeyard env rollback %s --to %s", p.Name, r.Version)
	}
	return nil
}

// chooseTarget returns the destination host for restoring or moving an environment's data. The argument `named` is the host that the
// user requested, or else the environment's home host. If it is empty, exactly one host must match the labels, and that host is chosen.
func (p place) chooseTarget(named string, labels []string) (string, error) {
	hosts := slices.Concat(p.Select(labels))
	if named == "" && len(hosts) != 1 {
		return "", model.ErrState.Because("%s has no data host (home), and %d hosts match its labels", p.Name, len(hosts)).Hinted("name one with --to")
	}
	target := cmp.Or(named, append(hosts, "")[0])
	if !slices.ContainsFunc(p.Hosts, func(h model.Host) bool { return h.Name == target }) {
		return "", model.ErrNoHost.Because("no host %.80s", target).Hinted("name another one with --to; list them with: forgeyard host list")
	}
	for _, host := range hosts {
		if !p.HasHome() && host != target && p.Reports[host].Serving != "" {
			return "", model.ErrState.Because("%s also runs on %s, with other volumes", p.Name, host).
				Hinted("first choose the host that holds its data: forgeyard env home %s %s", p.Name, target)
		}
	}
	return target, nil
}

// homeIsRemoved reports whether an operator has removed the home from the fleet, and so declared that it is gone.
func (p place) homeIsRemoved() bool {
	h := p.Host(p.Home.Host)
	return p.HasHome() && !h.Present && h.LastSeen == nil
}

// requireOldHomeOff refuses to change the home host while the old home is disconnected, unless the caller has confirmed that the old home is powered off.
func (p place) requireOldHomeOff(to string, confirmed bool) error {
	if old := p.Home.Host; p.Waits(to) && !p.Host(old).Present && !confirmed {
		return model.ErrOldHome.Because("the old home %s is absent, and may still run %s", old, p.Name)
	}
	return nil
}

func (a API) setHome(w http.ResponseWriter, r *http.Request) (int, model.Environment, error) {
	var in model.HomeRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Environment{}, err
	}
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return 0, model.Environment{}, err
	}
	if err := p.refuseHomeOfExternal(); err != nil {
		return 0, model.Environment{}, err
	}
	if err := model.CheckHostName(in.Host); err != nil {
		return 0, model.Environment{}, err
	}
	if host := p.Host(in.Host); !host.Carries(p.Settings.Hosts) && (p.Live == nil || !host.Carries(p.Live.Selector)) {
		return 0, model.Environment{}, model.ErrState.Because("no host named %s has the labels that %s selects", in.Host, p.Name).
			Hinted("add the labels first: forgeyard host label %s %s", in.Host, labelWords(p.Settings.Hosts))
	}
	if err := a.mayChangeHome(p); err != nil {
		return 0, model.Environment{}, err
	}
	if err := p.requireOldHomeOff(in.Host, in.OldHomeIsOff || p.homeIsRemoved()); err != nil {
		return 0, model.Environment{}, err
	}
	access.Describe(r.Context(), "environment/"+p.Name, fmt.Sprintf("from %s to %s", cmp.Or(p.Home.Host, "no host"), in.Host))
	request := record.HomeRequest{ID: ulid.Make().String(), Host: in.Host, Replaces: p.Home.Number, Generation: uint64(a.View().Generation)}
	if _, err := a.Store.Exec(r.Context(), `UPDATE forge.environments SET home_request = $2 WHERE name = $1`, p.Name, request); err != nil {
		return 0, model.Environment{}, err
	}
	a.Bus.Notify(events.Rollouts)
	_, doc, err := a.environment(r.Context(), p.Name)
	return http.StatusAccepted, doc, err
}
