// This file serves the routes of previews, and says which other routes their token may use.

package api

import (
	"context"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/copies"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a API) previewRoutes() []access.Route {
	const path = "/v1/previews/{project}/{name}"
	doc := access.JSONOf[model.Preview]()
	scope := access.ScopeIn("project", func(r *http.Request) string { return access.Project(r.PathValue("project")) })
	return []access.Route{{
		Method: http.MethodGet, Pattern: path, Permission: access.EnvRead, Handler: access.JSON(a.showPreview),
		Scope: access.ScopeIn("environment", nameOf), Previews: scope,
		Doc: &access.Doc{Summary: "A preview, which need not exist", Response: doc},
	}, {
		Method: http.MethodPost, Pattern: path, Permission: access.EnvPreview, Scope: scope,
		Activity: access.Deployment, Audit: "preview.ship", Handler: access.JSON(a.shipPreview),
		Doc: &access.Doc{
			Summary: "Ship a version to a preview, and create that unless it exists",
			Request: access.JSONOf[model.PreviewRequest](), Response: doc,
		},
	}, {
		Method: http.MethodPost, Pattern: path + "/delete", Permission: access.EnvPreview, Scope: scope,
		Activity: access.Write, Audit: "preview.delete", Handler: access.JSON(a.deletePreview),
		Doc: &access.Doc{
			Summary: "Erase a preview with its data", Request: access.JSONOf[model.PreviewDeletion](), Response: doc,
		},
	}}
}

// previewScopeOf lets a preview's token read the state and the output of a preview's application.
func (a API) previewScopeOf(method, pattern string) *access.Scope {
	rest, isOfEnvironment := strings.CutPrefix(pattern, "/v1/environments/{project}/{name}")
	isReadable := isOfEnvironment && slices.Contains([]string{"", "/logs", "/logs/stream"}, rest)
	if method != http.MethodGet || !isReadable && pattern != "/v1/rollouts/{id}" {
		return nil
	}
	nameOf := a.scopeOf(method, pattern).Name
	return &access.Scope{Of: "project", Name: func(w http.ResponseWriter, r *http.Request) (string, error) {
		name, _ := nameOf(w, r) // The usual check reports an error.
		s, err := a.readSettings(r.Context(), name)
		if err != nil || !s.IsPreview() {
			return "", err
		}
		return access.Project(s.Project()), nil
	}}
}

func errPartOfPreview(name, preview string) error {
	return model.ErrPreview.Because("%s belongs to the preview %s, which only its template changes", name, preview).
		Hinted("to erase that: forgeyard env delete %s", preview)
}

// checkPreviewSettings checks what env set says about previews and scrubs.
func (a API) checkPreviewSettings(ctx context.Context, next, stored model.Settings) error {
	t := next.Previews
	switch {
	case stored.Preview != nil:
		return errPartOfPreview(next.Name, stored.Preview.Of)
	case next.Preview != nil:
		return model.ErrInvalid.Because("preview: only ship --preview writes that; a template is called previews")
	case model.NamesScript(next.Scrub) || t != nil && model.NamesScript(t.Scrub):
		return model.ErrInvalid.Because("scrub: send the text of the script, and not the name of its file")
	case t == nil && next.ScrubOrNil() == nil:
		return nil
	}
	if err := cluster.RequireFeature(a.View().View, fsm.Feature14, "previews and scrub"); err != nil || t == nil {
		return err
	}
	s, err := a.read(ctx, "")
	if other := templateOf(s, next.Project()); other != nil && other.Name != next.Name {
		return model.ErrInvalid.Because("previews: %s has the project's template already", nameFor(ctx, other.Name))
	}
	if err != nil || reflect.DeepEqual(t, stored.Previews) && maps.Equal(next.Uses, stored.Uses) {
		return err
	}
	// The daemon creates the previews with all rights, so the author of the template needs those.
	who := access.CallerOf(ctx)
	if !who.May(access.EnvManage) || t.Data == model.ProductionData && !who.May(access.EnvExec) {
		return access.ErrDenied.Because("a change of previews needs %s for all environments, and with production's "+
			"data also %s", access.EnvManage, access.EnvExec).Hinted("ask an admin to apply the file")
	}
	return nil
}

// templateOf returns the environment that has a project's template, or nil.
func templateOf(s record.Snapshot, project string) *record.Environment {
	for _, e := range s.Environments {
		if !e.Deleted && e.Settings.Previews != nil && e.Settings.Project() == project {
			return e
		}
	}
	return nil
}

// previewFacts is the fleet as a request about one preview has read it.
type previewFacts struct {
	record.Snapshot
	copies.Copy               // with only its name if it has no row
	others      []copies.Copy // including deleted ones
	original    *record.Environment
}

func (a API) readPreview(ctx context.Context, name string) (f previewFacts, err error) {
	if err := model.CheckPreviewName(name); err != nil {
		return f, err
	}
	var own []copies.Copy
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		copies.Queue(b, &own, name)
		copies.Queue(b, &f.others, "")
	})
	if err != nil {
		return f, err
	}
	f.Copy = append(own, copies.Copy{Name: name})[0]
	f.others = slices.DeleteFunc(f.others, func(c copies.Copy) bool { return c.Name == name || c.IsStaging() })
	if f.IsStaging() { // A request for a preview of this name is refused.
		f.Copy = copies.Copy{Name: name}
	}
	f.Snapshot, err = a.read(ctx, "")
	f.original = templateOf(f.Snapshot, model.Settings{Name: name}.Project())
	return f, err
}

// describe adds what the hosts report.
func describe(c copies.Copy, s record.Snapshot) model.Preview {
	doc := c.Document()
	for _, e := range s.Environments {
		if !slices.Contains(c.Wanted.Members, e.Name) || !c.Owns(e.Settings) {
			continue
		}
		for _, bytes := range e.Reports[c.Wanted.Host].VolumeBytes {
			doc.Bytes += bytes
		}
		if _, isOrdered := e.Orders[c.Wanted.Host]; e.Deleted && isOrdered && doc.State == model.CopyAbsent {
			doc.State, doc.Doing = model.CopyErasing, "waiting for "+c.Wanted.Host+" to erase "+e.Name
			if doc.AwaitsHost = !s.Host(c.Wanted.Host).Present; doc.AwaitsHost {
				doc.Warnings = []string{c.Wanted.Host + " is absent, and erases the files when it returns"}
			}
		}
	}
	return doc
}

func (a API) preview(ctx context.Context, name string) (model.Preview, previewFacts, error) {
	f, err := a.readPreview(ctx, name)
	if err != nil {
		return model.Preview{}, f, err
	}
	doc := describe(f.Copy, f.Snapshot)
	if doc.Meta, doc.Now = meta("Preview"), f.Now; f.original != nil {
		doc.Settings = new(f.original.Settings.Previews.Application(f.original.Settings, name))
		doc.Settings.Preview = nil
	}
	return doc, f, nil
}

func (a API) showPreview(_ http.ResponseWriter, r *http.Request) (int, model.Preview, error) {
	doc, _, err := a.preview(r.Context(), nameOf(r))
	return http.StatusOK, doc, err
}

// addPreviews completes the documents of the previews' applications.
func (a API) addPreviews(ctx context.Context, s record.Snapshot, all []model.Environment) error {
	if !slices.ContainsFunc(all, func(e model.Environment) bool { return e.Settings.IsPreview() }) {
		return nil
	}
	var rows []copies.Copy
	err := a.Store.Batch(ctx, func(b *pgx.Batch) { copies.Queue(b, &rows, "") })
	for _, c := range rows {
		if i := slices.IndexFunc(all, func(e model.Environment) bool { return e.Name == c.Name }); i >= 0 {
			if all[i].Settings.IsPreview() {
				all[i].Preview = new(describe(c, s))
			}
		}
	}
	return err
}
