// This file builds a rollout request's revision from a release, and stores the request.

package record

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config/ron"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/storable"
)

// ReadService reads a service.yaml and validates it with the function check. Its errors name the line.
type ReadService func(name string, r io.Reader, check func(model.Service) error) (model.Service, error)

// Files reads the files of releases. artifact.Kept implements it.
type Files interface {
	Get(ctx context.Context, d artifactmodel.Digest) (io.ReadCloser, int64, error)
}

// Releases creates a service's revisions from stored releases.
type Releases struct {
	Store query.Batcher
	Files Files // nil without an artifact store
	Read  ReadService
	// Attempt, if set, calls read for the content of a service's file, or returns why it does not.
	Attempt func(name string, content []byte, read func()) error
}

// ErrNoStore refuses services on a daemon that has no artifact store.
var ErrNoStore = model.ErrNotAvailable.Because("services need an artifact store").Hinted("set cas.url in the configuration of every daemon")

const filesSQL = `
SELECT f->>'name', (f->>'size')::bigint, f->>'digest', f->>'mode' = '0755' FROM forge.releases r, jsonb_array_elements(r.files) WITH ORDINALITY AS x(f, n)
 WHERE (r.project, r.version) = ($1, $2) AND r.deleted_at IS NULL ORDER BY n`

// Revision builds a revision from a release and an environment's settings.
func (r Releases) Revision(ctx context.Context, settings model.Settings, version string) (model.Revision, error) {
	if model.IsPreviewVersion(version) && !settings.IsPreview() {
		return model.Revision{}, model.ErrPreview.Because("the version %.140s is only for previews", version).
			Hinted("ship its commit to %s itself", settings.Name)
	}
	var files []model.File
	project, name := settings.Project(), cmp.Or(settings.Service, model.DefaultServiceFile)
	list := func(b *pgx.Batch) { query.Structs(b, &files, filesSQL, project, storable.Text(version, 256)) }
	if err := r.Store.Batch(ctx, list); err != nil {
		return model.Revision{}, err
	}
	i := slices.IndexFunc(files, func(f model.File) bool { return f.Name == name })
	switch {
	case r.Files == nil:
		return model.Revision{}, ErrNoStore
	case len(files) == 0:
		return model.Revision{}, NoRelease(project, version)
	case i < 0:
		return model.Revision{}, model.ErrServiceFile.Because("release %s %s has no file %s; it has %s", project, version, name, model.FileNames(files))
	}
	text, err := r.read(ctx, files[i])
	if err != nil {
		return model.Revision{}, fmt.Errorf("read %s of release %s %s: %w", name, project, version, err)
	}
	var revision model.Revision
	read := func() {
		var service model.Service
		check := func(s model.Service) error { return s.Validate(files, settings) }
		if service, err = r.Read(name, bytes.NewReader(text), check); err != nil {
			err = model.ErrServiceFile.Because("release %s %s: %v", project, version, err)
			return
		}
		revision = model.NewRevision(version, files, service, settings)
	}
	if r.Attempt == nil {
		read()
	} else if refused := r.Attempt(name, text, read); refused != nil {
		return model.Revision{}, refused
	}
	return revision, err
}

// NoRelease returns the error for a release that does not exist.
func NoRelease(project, version string) error {
	return access.ErrNotFound.Because("no release %s %.140s", project, version).Hinted("list them with: forgeyard release list %s", project)
}

// ReleaseDeleted is the SQLSTATE with which a rollout request fails if its release has been deleted.
const ReleaseDeleted = "FY303"

func (r Releases) read(ctx context.Context, f model.File) ([]byte, error) {
	digest, err := artifactmodel.ParseDigest(f.Digest)
	if err != nil {
		return nil, err
	}
	body, _, err := r.Files.Get(ctx, digest)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(io.LimitReader(body, ron.MaxSize+1))
}

// Request is a rollout request that is about to be stored. Either Revision is set, or From names an
// earlier rollout whose revision is reused. A request to stop the environment has no revision.
type Request struct {
	ID, Environment  string
	Action           model.Action
	Revision         *model.Revision
	Overlay          Overlay // the variables of Revision that come from `env var`
	VariableChange   *VariableChange
	From             string
	Instance         string // the id of an instance to reuse, or "" to start a new one
	Selector         []string
	Policy           model.Policy
	Undoes           string
	DroppedVolumes   []string
	Restore          *Restore
	Undo             *UndoPart
	By, Key, Summary string
	Refusal          string // if set, the request is stored as refused for this reason; only the coordinator may set it
	Version          string // Version is the requested release version. It is set only if the request was refused and Revision is nil.
	Channel          string // Channel identifies which promotion of the followed channel this request deploys. If it is empty, the latest one is meant.
	// Unless makes the request conditional: it is dropped if a rollout with a higher ordinal exists. The
	// caller sets it to the ordinal of the newest rollout that it has seen.
	Unless *int64
	// First holds requests that are stored before this one, also for other environments.
	First []Request
}

// storedRevision is a revision together with a digest of its files, so that the coordinator need not read the list of files.
type storedRevision struct {
	model.Revision
	FilesDigest string  `json:"files_digest"`
	Overlay     Overlay `json:"overlay,omitzero"`
}

const insertSQL = `
INSERT INTO forge.rollouts (id, environment, action, project, version, instance, revision, selector, policy,
  undoes, requested_by, idempotency_key, request, state, progress, channel, restore, variable_change, undo)
SELECT $1, e.name, $3, split_part(e.name, '/', 1), x.revision->>'version', CASE WHEN x.revision IS NOT NULL THEN $6 END,
  x.revision - 'dropped_volumes' || jsonb_strip_nulls(jsonb_build_object('dropped_volumes', nullif($18::text[], '{}'))),
  $7, $8, nullif($9, ''), $10, nullif($11, ''), $12,
       CASE WHEN $13 = '' THEN 'waiting' ELSE 'refused' END,
       jsonb_strip_nulls(jsonb_build_object('reason', nullif($13, ''))), nullif($14, ''), $16, $17, $19
  FROM forge.environments e, (SELECT coalesce($4, (SELECT ` + RevisionSQL + ` - 'addresses' FROM forge.rollouts r WHERE id = $5)) AS revision) x
 WHERE e.name = $2 AND NOT e.deleted AND NOT EXISTS (SELECT FROM forge.rollouts WHERE environment = $2 AND ordinal > $15::bigint)`

// Queue adds the SQL that inserts the request to b. Nothing is inserted if the environment has been deleted. The
// SQL locks the environment's row, so that an environment's requests commit in the order of their sequence numbers.
func (r Request) Queue(b *pgx.Batch) {
	for _, first := range r.First {
		first.Queue(b)
	}
	var revision *storedRevision
	if r.Revision != nil {
		revision = &storedRevision{*r.Revision, model.FilesDigest(r.Revision.Files), r.Overlay}
	} else if r.Version != "" {
		revision = &storedRevision{Revision: model.Revision{Version: r.Version}}
	}
	b.Queue(`SELECT FROM forge.environments WHERE name = $1 FOR NO KEY UPDATE`, r.Environment)
	b.Queue(insertSQL, r.ID, r.Environment, r.Action, revision, r.From, cmp.Or(r.Instance, r.ID), r.Selector,
		r.Policy, r.Undoes, r.By, r.Key, r.Summary, storable.Text(r.Refusal, 2000), r.Channel, r.Unless,
		r.Restore, r.VariableChange, r.DroppedVolumes, r.Undo)
}

// Complete takes a revision that was built only from service.yaml and the environment's file.
// It adds what the environment stores itself, such as the variables of `env var`.
func (e *Environment) Complete(revision model.Revision) (model.Revision, Overlay) {
	if e.dropsHealthCheck(revision) {
		revision.Service.Health.FrontPage = new(true)
		revision = revision.Seal()
	}
	return e.Variables.Over(revision)
}

// dropsHealthCheck reports whether deploying `next` would lose the live revision's health check, so that any response
// would count as healthy. It considers only generated service.yaml files, which have no check in releases that 0.9.0
// has stored. The only safe substitute is a check of the front page, since the old check's command may not exist in the
// new image.
func (e *Environment) dropsHealthCheck(next model.Revision) bool {
	generated := slices.ContainsFunc(next.Files, func(f model.File) bool { return f.Name == model.GeneratedMarker })
	health := next.Service.Health
	if !generated || e.Served == nil || health.HTTP != "" || health.Command != nil || health.FrontPage != nil {
		return false
	}
	live := e.Served.Revision.Service.Health
	return live.ChecksFrontPage() || live.Command != nil && len(e.Settings.Domains) > 0
}

// DeployRequest returns a request to deploy the revision with the environment's settings and variables. If
// the revision is already live, the rollout reuses its running processes. If the environment is stopped
// and last ran this revision, the rollout reuses the image digest, even if the tag now points elsewhere.
func (e *Environment) DeployRequest(revision model.Revision) Request {
	revision, overlay := e.Complete(revision)
	r := Request{
		Environment: e.Name, Action: model.Deploy, Revision: &revision, Overlay: overlay, Selector: e.Settings.Hosts,
		Policy: e.rolloutPolicy(),
	}
	if e.Served != nil && e.Served.Revision.ID == revision.ID {
		// e.Live.Instance is empty if the live rollout stopped the environment.
		r.Instance, revision.ImageDigest = e.Live.Instance, e.Served.Revision.ImageDigest
		if e.Live.LostVisitor() {
			r.Instance = ""
		}
	}
	return r
}

// UnkeptLoss describes the changed files in an image's VOLUME that a deployment or a restart would delete. It returns
// "" if there are none. A rollback is never held up by them.
func (e *Environment) UnkeptLoss(r Request) string {
	if !e.Serves() || r.Action != model.Deploy && r.Action != model.Restart || r.Instance != "" || r.Restore != nil {
		return ""
	}
	for _, host := range slices.Sorted(maps.Keys(e.Reports)) {
		if _, changed := e.Reports[host].WarningOf(wire.WarnUnkeptChanged); changed && e.Selects(host) {
			warning, _ := e.Reports[host].WarningOf(wire.WarnUnkeptVolume)
			return model.UnkeptLoss(e.Name, warning)
		}
	}
	return ""
}

// VolumesMissingFrom returns the volumes of the revision that was served last which another revision lacks.
func (e *Environment) VolumesMissingFrom(next model.Revision) []string {
	if e.Served == nil {
		return nil
	}
	return slices.DeleteFunc(e.Served.Revision.Service.VolumeNames(), func(name string) bool { return next.Service.Volumes[name] != "" })
}

// RollbackRequest returns a request to roll back to an earlier rollout. The rollback changes all
// currently serving hosts at once. It has no watch period, so it cannot be undone automatically.
func (e *Environment) RollbackRequest(to Rollout) Request {
	r := Request{
		Environment: e.Name, Action: model.Rollback, From: to.ID, Instance: to.Instance, Selector: e.Live.Selector,
		Policy: model.Policy{Watch: new(model.Duration)}, DroppedVolumes: e.VolumesMissingFrom(to.Revision),
	}
	if e.Served != nil && e.Served.Revision.ID != to.Revision.ID {
		r.Undoes = e.Served.ID
	}
	return r
}

// Returning turns a request of a version into its return after an undo or a restore. The version keeps the image with
// which it was live, and runs no migration. Unlike a rollback, it has the request's settings and variables.
func (e *Environment) Returning(r Request, was Rollout) Request {
	if r.Restore == nil {
		r.Action, r.Instance, r.Policy = model.Rollback, "", model.Policy{Watch: new(model.Duration)}
	}
	r.Selector, r.DroppedVolumes = e.Live.Selector, e.VolumesMissingFrom(*r.Revision)
	r.Revision.ImageDigest = cmp.Or(was.Revision.ImageDigest, r.Revision.ImageDigest)
	if e.Served.Revision.Version != r.Revision.Version {
		r.Undoes = e.Served.ID
	}
	return r
}

// Obstacle returns the reason why a rollout cannot begin: no host matches the selector, or too many
// hosts are absent. It returns "" if the rollout can begin.
func Obstacle(selector, present, absent []string, allowed int) string {
	switch {
	case len(present)+len(absent) == 0:
		return fmt.Sprintf("no host has the labels %s; give them with: forgeyard host label HOST %s", strings.Join(selector, ", "), strings.Join(selector, " "))
	case len(present) == 0:
		return "all its hosts are absent: " + Names(absent)
	case len(absent) > allowed:
		return fmt.Sprintf("absent hosts: %s; %d may be left out, so bring them back or add --absent %d", Names(absent), allowed, len(absent))
	}
	return ""
}

// Incapable returns a message that names the hosts whose keeper lacks a needed capability, or "" if there are none.
func (s Snapshot) Incapable(hosts []string, needs []wire.Capability) string {
	var old, lacking []string
	for _, h := range s.Hosts {
		if missing := wire.Missing(h.Capabilities, needs...); missing != nil && slices.Contains(hosts, h.Name) {
			old, lacking = append(old, h.Name), append(lacking, missing...)
		}
	}
	if old == nil {
		return ""
	}
	slices.Sort(lacking)
	return fmt.Sprintf("the keeper of %s is too old for this service: it lacks %s; "+
		"run forgeyard fleet upgrade BINARY --restart-keepers, or after an upgrade by hand, on one host at a time: systemctl restart forgeyard-keeper",
		Names(old), strings.Join(slices.Compact(lacking), ", "))
}

// RequireFeature returns an error if a service needs keeper capabilities that the cluster's feature version does not include
// yet. The cluster may then still have an older daemon, which would drop the unknown fields when it forwards an order.
func RequireFeature(view cluster.View, needs []wire.Capability) error {
	var early []string
	version := view.Feature
	for _, c := range needs {
		if c.Feature() > view.Feature {
			early, version = append(early, string(c)), max(version, c.Feature())
		}
	}
	return cluster.RequireFeature(view.View, version, "a service that uses "+strings.Join(early, ", "))
}

// Names formats the names of the first few hosts for a message.
func Names(hosts []string) string {
	const shown = 10
	if len(hosts) <= shown {
		return strings.Join(hosts, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(hosts[:shown], ", "), len(hosts)-shown)
}

// QueueAbort adds the SQL that aborts a rollout to b. It has no effect on one that has finished or is aborted already.
func QueueAbort(b *pgx.Batch, rollout, by string) {
	b.Queue(`UPDATE forge.rollouts SET aborted_by = $2 WHERE id = $1 AND finished_at IS NULL AND aborted_by IS NULL`,
		rollout, by)
}
