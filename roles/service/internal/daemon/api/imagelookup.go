// This file serves the route that resolves a registry's tag. It asks a host, because only the hosts are sure to have the registry's login and mirrors.

package api

import (
	"context"
	"net/http"

	"github.com/jackc/pgx/v5"
	"github.com/opencontainers/go-digest"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

func (a API) imageLookupRoute(environment string) access.Route {
	return access.Route{
		Method: http.MethodPost, Pattern: environment + "/image-lookups", Permission: access.ReleaseCreate, Handler: access.JSON(a.lookUpImage),
		Scope: access.ScopeIn("project", func(r *http.Request) string { return access.Project(r.PathValue("project")) }),
		Doc: &access.Doc{
			Summary: "Let a host pull an image, and return its digest; repeat the request while it is pulling",
			Request: access.JSONOf[model.ImageLookupRequest](), Response: access.JSONOf[model.ImageLookup](),
		},
	}
}

const boundDigestSQL = `SELECT coalesce(forge.bound_digest($1, (SELECT ordinal FROM forge.releases WHERE (project, version) = ($2, $3)), $4), '')`

func (a API) lookUpImage(w http.ResponseWriter, r *http.Request) (int, model.ImageLookup, error) {
	var in model.ImageLookupRequest
	ctx, name := r.Context(), nameOf(r)
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.ImageLookup{}, err
	}
	if err := checkLookup(ctx, name, in); err != nil {
		return 0, model.ImageLookup{}, err
	}
	doc, err := a.askForDigest(ctx, name, in)
	if err == nil && doc.State == model.LookupResolved {
		err = a.Store.Batch(ctx, func(b *pgx.Batch) {
			query.Row(b, &doc.Bound, boundDigestSQL, name, r.PathValue("project"), store.Text(in.Version, 256), in.Image)
		})
	}
	doc.Meta = meta("ImageLookup")
	return http.StatusOK, doc, err
}

func checkLookup(ctx context.Context, environment string, in model.ImageLookupRequest) error {
	switch err := model.CheckName(environment); {
	case err != nil:
		return err
	case in.ID == "" || len(in.ID) > 64:
		return model.ErrInvalid.Because("id: give a random text of up to 64 characters")
	case !runs.ValidImage(in.Image):
		return model.ErrInvalid.Because("image: %.140q is not the name of an image in a registry", in.Image)
	case !access.CallerOf(ctx).MayOn(access.EnvRead, environment):
		return access.ErrDenied.Because("asking the hosts of %s also needs the permission %s", environment, access.EnvRead)
	}
	return nil
}

// lookupPlace returns the environment, which need not exist yet, with the labels of the hosts that the caller may ask.
func (a API) lookupPlace(ctx context.Context, name string, labels []string) (place, error) {
	s, err := a.read(ctx, name)
	if err != nil {
		return place{}, err
	}
	p := place{&record.Environment{Name: name}, s}
	exists := len(s.Environments) > 0 && !s.Environments[0].Deleted
	if exists {
		p.Environment = s.Environments[0]
	}
	switch manages := access.CallerOf(ctx).MayOn(access.EnvManage, name); {
	case exists && (!manages || len(labels) == 0):
		return p, nil
	case !manages:
		return p, access.ErrDenied.Because("%s does not exist, and creating it needs the permission %s", name, access.EnvManage).
			Hinted("let an admin run this command once")
	}
	if len(labels) == 0 && !access.CallerOf(ctx).May(access.EnvManage) {
		return p, access.ErrDenied.Because("asking any host needs the permission %s for all environments", access.EnvManage).
			Hinted("let an admin run this command once")
	}
	p.Settings.Hosts = labels
	return p, a.maySet(ctx, model.Settings{Name: name, Hosts: labels})
}

func (a API) askForDigest(ctx context.Context, name string, in model.ImageLookupRequest) (model.ImageLookup, error) {
	p, err := a.lookupPlace(ctx, name, in.Hosts)
	if err != nil {
		return model.ImageLookup{}, err
	}
	present, absent := p.Select(p.Settings.Hosts)
	if len(p.Settings.Hosts) == 0 {
		present, absent = byPresence(p.Hosts)
	}
	if len(present) == 0 && p.judged().HasUnknownHost() {
		return model.ImageLookup{}, store.ErrUnavailable.Because("%s", record.WhyUnknown)
	}
	if len(present) == 0 {
		return model.ImageLookup{State: model.LookupNoHost, Reason: record.Obstacle(p.Settings.Hosts, nil, absent, 0)}, nil
	}
	// Prefer a host that will need the image anyway.
	preferred, _ := p.PlaceRollout(p.Environment, p.Settings.Hosts)
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	doc := model.ImageLookup{Host: append(preferred, present...)[0]}
	switch answer := a.LookUpImage(ctx, p.Host(doc.Host), name, wire.ImageLookup{ID: in.ID, Image: in.Image}); {
	case answer.Error != "":
		doc.State, doc.Reason = model.LookupNoHost, doc.Host+": "+answer.Error
	case answer.More:
		doc.State = model.LookupPulling
	case digest.Digest(answer.Text).Validate() != nil:
		return doc, model.ErrImageLookup.Because("%s cannot pull %s: %s", doc.Host, in.Image, answer.Note).
			Hinted("check the name and the registry, and repeat the command; nothing was changed")
	default:
		doc.State, doc.Digest = model.LookupResolved, answer.Text
	}
	return doc, nil
}

func byPresence(hosts []model.Host) (present, absent []string) {
	for _, h := range hosts {
		if h.Present {
			present = append(present, h.Name)
		} else {
			absent = append(absent, h.Name)
		}
	}
	return present, absent
}
