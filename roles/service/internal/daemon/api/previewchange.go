// This file stores the requests that create, update and erase a preview.

package api

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/copies"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/exposure"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// certificateReserve is how many previews get a certificate of their own in a week. Let's Encrypt issues 50 for a
// domain, and production shares them.
const certificateReserve = 25

// asDaemon returns a context for what the admin has allowed with the template.
func asDaemon(ctx context.Context) context.Context {
	return access.WithCaller(ctx, access.NewCaller(access.BySocket, "previews", "", access.Permissions()...))
}

// previewChange is what a request stores.
type previewChange struct {
	wanted  copies.Wanted
	members []copies.Member
}

func (a API) shipPreview(w http.ResponseWriter, r *http.Request) (int, model.Preview, error) {
	var in model.PreviewRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Preview{}, err
	}
	access.Describe(r.Context(), "environment/"+store.Text(nameOf(r), 130), store.Text(in.Version, 130))
	doc, err := a.ShipPreview(r.Context(), store.FenceIn(r.Context()), nameOf(r), in)
	return http.StatusOK, doc, err
}

// ShipPreview stores the request of the caller in ctx, who must have the right to it. It returns the preview's state.
// If `in.Once` is set and the last request had the same version, it stores nothing.
func (a API) ShipPreview(
	ctx context.Context, fence store.Fence, name string, in model.PreviewRequest,
) (model.Preview, error) {
	err := a.changePreview(ctx, fence, name, func(ctx context.Context, f previewFacts) (*previewChange, error) {
		if in.Once && slices.ContainsFunc(f.Wanted.Steps, func(s copies.Step) bool { return s.Version == in.Version }) {
			return nil, nil
		}
		if err := f.checkShipment(in); err != nil {
			return nil, err
		}
		return a.planPreview(ctx, f, in)
	})
	if err != nil {
		return model.Preview{}, err
	}
	doc, _, err := a.preview(ctx, name)
	return doc, err
}

func (a API) deletePreview(w http.ResponseWriter, r *http.Request) (int, model.Preview, error) {
	var in model.PreviewDeletion
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Preview{}, err
	}
	access.Describe(r.Context(), "environment/"+store.Text(nameOf(r), 130), "")
	if err := a.ErasePreview(r.Context(), store.FenceIn(r.Context()), nameOf(r), in); err != nil {
		return 0, model.Preview{}, err
	}
	return a.showPreview(w, r)
}

// ErasePreview is like ShipPreview for an erasure.
func (a API) ErasePreview(ctx context.Context, fence store.Fence, name string, in model.PreviewDeletion) error {
	return a.changePreview(ctx, fence, name, func(_ context.Context, f previewFacts) (*previewChange, error) {
		if e := copies.Find(f.Snapshot, name); e != nil && !e.Settings.IsPreview() {
			return nil, model.ErrPreview.Because("%s is not a preview, so nothing was changed", name)
		} else if f.original == nil && f.Wanted.Serial == 0 {
			return nil, errNoTemplate(name)
		}
		w := f.Wanted
		w.Deletes, w.Returns, w.Creates, w.Steps = true, in.Returns, false, nil
		w.Pipeline = max(w.Pipeline, in.Pipeline)
		return &previewChange{wanted: w}, nil
	})
}

func errNoTemplate(name string) error {
	return model.ErrPreview.Because("no environment of %s has a template for previews",
		model.Settings{Name: name}.Project()).
		Hinted("an admin adds previews to production's file, and runs forgeyard env set; see docs/previews.md")
}

// checkShipment returns an error unless the preview can take a version now.
func (f previewFacts) checkShipment(in model.PreviewRequest) error {
	w, isDeleted := f.Wanted, f.Wanted.Deletes && !f.Wanted.Returns
	isLate := in.Pipeline != 0 && in.Pipeline <= w.Pipeline || !in.Began.IsZero() && !in.Began.After(w.At)
	switch doc := describe(f.Copy, f.Snapshot); {
	case f.original == nil:
		return errNoTemplate(f.Name)
	case !model.IsPreviewVersion(in.Version) || len(in.Commit) > 64:
		return model.ErrInvalid.Because("version: a preview runs only versions that end in %s", model.PreviewSuffix)
	case isDeleted && isLate:
		return model.ErrPreview.Because("%s was deleted after this build had begun, so it was not created again",
			f.Name).
			Hinted("to bring it back, start a new pipeline")
	case in.Pipeline != 0 && in.Pipeline < w.Pipeline:
		return model.ErrPreview.Because("the newer pipeline %d has shipped to %s", w.Pipeline, f.Name)
	case doc.State == model.CopyStarting, doc.State == model.CopyErasing:
		return model.ErrState.Because("%s is busy: %s", f.Name, doc.Doing).Hinted("repeat the command afterwards")
	}
	return nil
}

func (a API) planPreview(ctx context.Context, f previewFacts, in model.PreviewRequest) (_ *previewChange, err error) {
	if err := errors.Join(a.available(), a.haveKey()); err != nil {
		return nil, err
	}
	p := copies.Planner{
		Name: f.Name, Version: in.Version, Original: f.original, Fleet: f.Snapshot,
		NewPassword: func() string { return strings.ToLower(rand.Text()) },
	}
	if p.Shared, err = a.previewSecrets(ctx, f.original.Settings.Project()); err != nil {
		return nil, err
	}
	c := previewChange{wanted: f.Wanted}
	w, t := &c.wanted, f.original.Settings.Previews.WithDefaults(nil)
	w.Deletes, w.Returns, w.Creates = false, false, f.State() == model.CopyAbsent
	w.Commit, w.Pipeline, w.Expire = store.Text(in.Commit, 64), max(w.Pipeline, in.Pipeline), t.Expire
	if existing := copies.Find(f.Snapshot, f.Name); !w.Creates && existing != nil && existing.Settings.IsPreview() {
		c.members = make([]copies.Member, 1)
		c.members[0], w.Steps, err = p.Update(existing)
	} else {
		err = a.planCreation(ctx, f, p, &c)
	}
	if err != nil {
		return nil, err
	}
	app := c.members[len(c.members)-1].Settings
	if w.Address = "https://" + app.Domains[0]; app.TLS == model.TLSNone {
		w.Address = "http://" + app.Domains[0]
	}
	for _, m := range c.members {
		if err := m.Validate(); err != nil {
			return nil, model.ErrPreview.Because("the settings of %s would not be valid: %v", m.Name, err)
		}
	}
	if err := a.checkDomains(ctx, app); err != nil {
		return nil, err
	}
	_, err = a.Releases.Revision(ctx, app, in.Version)
	return &c, err
}

func (a API) planCreation(ctx context.Context, f previewFacts, p copies.Planner, c *previewChange) (err error) {
	if c.members, c.wanted.Steps, err = p.Create(); err != nil {
		return err
	}
	c.wanted.Members = nil
	for _, m := range c.members {
		c.wanted.Members = append(c.wanted.Members, m.Name)
	}
	app, certified := &c.members[len(c.members)-1].Settings, 0
	var running []copies.Copy
	for _, other := range f.others {
		if f.Now.Sub(other.Wanted.Certified) < 7*24*time.Hour {
			certified++
		}
		if state := other.State(); strings.HasPrefix(other.Name, app.Project()+"/") &&
			(state == model.CopyReady || state == model.CopyStarting) {
			running = append(running, other)
		}
	}
	most := f.original.Settings.Previews.WithDefaults(nil).Max
	c.wanted.Host, err = p.ChooseHost(c.members, running)
	if len(running) >= most {
		err = model.ErrPreview.Because("%s has %d previews, which is its limit", app.Project(), len(running))
	}
	if refusal, ok := errors.AsType[*access.Fault](err); ok && len(running) > 0 {
		oldest := slices.MinFunc(running, func(a, b copies.Copy) int { return a.ExpiresAt().Compare(b.ExpiresAt()) })
		return refusal.Hinted("erase the one that has been unused for longest: forgeyard env delete %s", oldest.Name)
	} else if err != nil {
		return err
	}
	own, err := a.ownCertificates(ctx)
	covers := func(c model.Certificate) bool { return c.Name == model.Wildcard(app.Domains[0]) }
	switch {
	case err != nil || app.TLS == model.TLSNone:
		return err
	case slices.ContainsFunc(own, covers):
		app.TLS = model.TLSOwn
	case model.IsLocal(app.Domains[0]):
		app.TLS = ""
	case certified >= certificateReserve:
		return model.ErrPreview.Because("%d previews have got a certificate this week, and the others are kept for "+
			"production", certified).
			Hinted("an admin stores one for %s; see: forgeyard domain --help", model.Wildcard(app.Domains[0]))
	default:
		app.TLS, c.wanted.Certified = "", f.Now.UTC()
	}
	return nil
}

func (a API) previewSecrets(ctx context.Context, project string) (map[string]string, error) {
	const namesSQL = `SELECT name FROM forge.secrets WHERE (kind, scope) = ('environment', $1) AND NOT removed`
	scope := vault.Scope{Kind: vault.Environment, Name: model.PreviewSecrets(project)}
	var names []string
	if err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Column(b, &names, namesSQL, scope.Name) }); err != nil {
		return nil, err
	}
	return a.Vault.Newest(ctx, scope, names)
}

// foreignSQL selects one of the names $1 that has had another use than in the preview $2. The hosts may have that
// environment's volumes and secrets, or another environment may connect to it.
const foreignSQL = `
SELECT coalesce(min(n), '') FROM unnest($1::text[]) n LEFT JOIN forge.environments e ON e.name = n
 WHERE CASE WHEN e.name IS NOT NULL THEN e.settings->'preview'->>'of' IS DISTINCT FROM $2
       ELSE EXISTS (SELECT FROM forge.secrets WHERE (kind, scope) = ('environment', n) AND NOT removed)
         OR EXISTS (SELECT FROM forge.variables WHERE environment = n)
         OR EXISTS (SELECT FROM forge.host_reports WHERE environment = n)
         OR EXISTS (SELECT FROM forge.environments o WHERE NOT o.deleted AND strpos(o.settings::text, '"' || n || '"') > 0)
       END`

// unchangedSQL reports whether no request has been stored since the copies were read, and the row's progress is $3.
const unchangedSQL = `
SELECT (SELECT coalesce(sum((wanted->>'serial')::bigint), 0) FROM forge.copies) = $1
   AND coalesce((SELECT progress->>'erases' FROM forge.copies WHERE name = $2 FOR UPDATE), 'false') = $3::bool::text`

// changePreview stores what `plan` makes of the fleet's state, unless that has changed meanwhile or is nil.
func (a API) changePreview(
	ctx context.Context, fence store.Fence, name string,
	plan func(context.Context, previewFacts) (*previewChange, error),
) error {
	by := store.Text(access.CallerOf(ctx).String(), 256)
	ctx = asDaemon(ctx)
	for range 4 * maxAttempts {
		var serials int64
		err := a.Store.QueryRow(ctx,
			`SELECT coalesce(sum((wanted->>'serial')::bigint), 0) FROM forge.copies`).Scan(&serials)
		if err != nil {
			return err
		}
		f, err := a.readPreview(ctx, name)
		if err != nil {
			return err
		}
		c, err := plan(ctx, f)
		if err != nil || c == nil {
			return err
		}
		c.wanted.Serial, c.wanted.By, c.wanted.At = f.Wanted.Serial+1, by, f.Now.UTC()
		if err := a.storePreview(ctx, fence, f, serials, *c); !errors.Is(err, errOvertaken) && !vault.Overtaken(err) {
			a.Bus.Notify(events.Rollouts)
			return err
		}
	}
	return model.ErrState.Because("other requests about previews keep coming first").Hinted("repeat the command")
}

func (a API) storePreview(
	ctx context.Context, fence store.Fence, f previewFacts, serials int64, c previewChange,
) error {
	var b pgx.Batch
	var names []string
	for _, m := range c.members {
		secrets, err := a.Vault.Prepare(ctx, vault.Scope{Kind: vault.Environment, Name: m.Name}, m.Secrets, c.wanted.By)
		if err != nil {
			return err
		}
		b.Queue(`INSERT INTO forge.environments (name, settings, set_by) VALUES ($1, $2, $3) ON CONFLICT (name)
			DO UPDATE SET settings = $2, set_by = $3, set_at = coordination.clock(), deleted = false`,
			m.Name, m.Settings, c.wanted.By)
		secrets.Queue(&b)
		passed := record.Variables{}.With(model.VariableRequest{StoredSecrets: m.Passed})
		record.VariableUpdate{Variables: passed}.Queue(&b, m.Name)
		names = append(names, m.Name)
	}
	b.Queue(`INSERT INTO forge.copies (name, wanted) VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET wanted = $2`,
		f.Name, c.wanted)
	var isUnchanged bool
	var foreign string
	err := a.Store.Tx(ctx, func(ctx context.Context, tx pgx.Tx) error {
		var checks pgx.Batch
		fence.Queue(&checks)
		checks.Queue(exposure.LockSQL)
		query.Row(&checks, &isUnchanged, unchangedSQL, serials, f.Name, f.Progress.Erases)
		query.Row(&checks, &foreign, foreignSQL, names, f.Name)
		if err := tx.SendBatch(ctx, &checks).Close(); err != nil || !isUnchanged || foreign != "" {
			return err
		}
		return tx.SendBatch(ctx, &b).Close()
	})
	switch {
	case err != nil:
		return a.Vault.Explain(ctx, err)
	case foreign != "":
		return model.ErrPreview.Because("the name %s has been used for something else than this preview", foreign).
			Hinted("give the preview another name")
	case !isUnchanged:
		return errOvertaken
	}
	return nil
}

// RequestFor returns the rollout with which the coordinator takes a step of a copy.
func (a API) RequestFor(ctx context.Context, step copies.Step) (record.Request, error) {
	ctx = asDaemon(ctx)
	p, err := a.find(ctx, step.Environment)
	switch {
	case err != nil:
		return record.Request{}, err
	case !step.IsRollout():
		return a.stop(ctx, p, "")
	case step.Kind == copies.Deploy:
		request, err := a.deploy(ctx, p, step.Version)
		if err == nil {
			request.DroppedVolumes = p.VolumesMissingFrom(*request.Revision)
		}
		return request, err
	}
	source, err := a.backupSource(ctx, p, p.Settings.CopyOf)
	if err != nil {
		return record.Request{}, err
	}
	return a.restoreRequest(ctx, p, step.Version, record.Restore{
		Action: model.Restore, To: step.Host, Of: source.Name, Backup: *source.Settings.Backup,
		OldHomeIsOff: true,
	})
}
