// This file contains the routes that forgeyard ship uses in a CI job: downloading the binary, and planning the upload.

package api

import (
	"cmp"
	"io"
	"maps"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/klauspost/compress/gzhttp"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/internal/shipment"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func (a api) shipmentRoutes() []access.Route {
	project := access.ScopeIn("project", func(r *http.Request) string { return access.Project(r.PathValue("project")) })
	return []access.Route{{
		Method: http.MethodGet, Pattern: "/v1/shipments/{project}/{environment}", Permission: access.ReleaseRead, Handler: a.serve(a.planShipment),
		Scope: project, Previews: project,
		Doc: &access.Doc{
			Summary: "What a client needs to know before it ships to an environment", Response: access.JSONOf[model.ShipmentPlan](),
			Parameters: []access.Parameter{
				access.Query[string]("channel", "The channel to which the client will promote, without its project."),
				access.Query[string]("commit", "The full hash of the commit that the client will ship."),
				access.Query[bool]("file", "Include the live release's service.yaml. This needs env.read and release.create."),
			},
		},
	}, {
		Method: http.MethodGet, Pattern: "/v1/cli", Permission: access.ReleaseCreate, Scope: access.AnyScope(), Stream: true,
		Handler: gzhttp.GzipHandler(access.HandlerFunc(sendProgram)), Previews: access.AnyScope(),
		Doc: &access.Doc{
			Summary: "Download the program that this daemon runs, for Linux", Response: access.Content{Media: "application/octet-stream"},
			Parameters: []access.Parameter{access.Query[string]("arch", "The output of uname -m. Another architecture than the daemon's is refused.")},
		},
	}}
}

func sendProgram(w http.ResponseWriter, r *http.Request) error {
	asked := r.URL.Query().Get("arch")
	if cmp.Or(map[string]string{"x86_64": "amd64", "aarch64": "arm64"}[asked], asked, runtime.GOARCH) != runtime.GOARCH {
		return access.ErrNotFound.Because("this daemon has a Forgeyard binary only for %s, and not for %.40q", runtime.GOARCH, asked).
			Hinted("use a CI runner with the daemon's architecture, or install Forgeyard on the runner")
	}
	program, err := os.Open("/proc/self/exe") // Open the running binary itself, which works even after an upgrade has replaced its file.
	if err != nil {
		return err
	}
	defer program.Close()
	info, err := program.Stat()
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Length", strconv.FormatInt(info.Size(), 10))
	if _, err := io.Copy(w, program); err != nil {
		return access.Abort(err)
	}
	return nil
}

// imagesSQL selects the images that have been live in environment $1.
const imagesSQL = `
SELECT image, (array_agg(version ORDER BY number DESC))[1], min(since), bool_or(id = (SELECT forge.last_served($1))) FROM (
  SELECT r.id, r.version, r.number, coalesce(x.created_at, r.requested_at) AS since,
         coalesce(x.image->>'id', CASE WHEN r.revision ? 'pull' THEN r.revision->'service'->>'image' END) AS image
    FROM forge.rollouts r LEFT JOIN forge.releases x ON (x.project, x.version, x.ordinal) = (r.project, r.version, r.release_ordinal)
   WHERE r.environment = $1 AND r.number IS NOT NULL AND r.ordinal > (SELECT since FROM forge.environments WHERE name = $1 AND NOT deleted)
   ORDER BY r.number DESC LIMIT 1000) live
 WHERE image IS NOT NULL GROUP BY image ORDER BY min(number) DESC`

// withdrawnSQL selects the images of environment $1 whose last rollout was rolled back or undone, among its recent rollouts.
const withdrawnSQL = `
SELECT image, version, requested_at, false FROM (
  SELECT DISTINCT ON (image) * FROM (
    SELECT r.ordinal, r.version, r.requested_at, coalesce(x.image->>'id', CASE WHEN r.revision ? 'pull' THEN r.revision->'service'->>'image' END) AS image
      FROM forge.environments e JOIN forge.rollouts r ON r.environment = e.name AND r.ordinal > e.since
      LEFT JOIN forge.releases x ON (x.project, x.version, x.ordinal) = (r.project, r.version, r.release_ordinal)
     WHERE e.name = $1 AND NOT e.deleted AND (r.state = 'live' OR e.undone ? r.version) ORDER BY r.ordinal DESC LIMIT 50) recent
   WHERE image IS NOT NULL ORDER BY image, ordinal DESC) last
 WHERE forge.is_undone($1, version) OR forge.was_rolled_back($1, version)`

// planShipment tells `forgeyard ship` what it must upload. It responds only once PostgreSQL's synchronous
// standby has all the data behind the response. This matters for a repeated CI job, which finds its release
// already there and writes nothing. Without the wait, it could report a release that a failover later loses.
func (a api) planShipment(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	confirm := a.DB.Confirmation()
	status, plan, err := a.readShipmentPlan(r)
	if err == nil {
		err = confirm(r.Context())
	}
	return status, plan, err
}

func (a api) readShipmentPlan(r *http.Request) (int, any, error) {
	ctx, view := r.Context(), a.View()
	project, channel, commit := r.PathValue("project"), r.URL.Query().Get("channel"), r.URL.Query().Get("commit")
	environment := project + "/" + r.PathValue("environment")
	err := service.CheckName(environment)
	if err != nil {
		err = model.ErrName.Because("%.140q is not the name of an environment", environment)
	}
	if err != nil {
		return 0, nil, err
	}
	permission, target, activity := access.EnvDeploy, environment, access.Deployment
	if channel != "" {
		permission, target, activity = access.ReleasePromote, project+"/"+channel, access.Promotion
		if err := model.CheckName("channel", channel); err != nil {
			return 0, nil, err
		}
	}
	if commit != "" {
		if err := (&model.Commit{ID: commit}).Check(); err != nil {
			return 0, nil, err
		}
	}
	plan := model.ShipmentPlan{Meta: meta("ShipmentPlan"), Permissions: []string{}}
	if access.CallerOf(ctx).MayOn(access.ReleaseCreate, access.Project(project)) {
		plan.Permissions = append(plan.Permissions, string(access.ReleaseCreate))
	}
	if access.CallerOf(ctx).MayOn(permission, target) {
		plan.Permissions = append(plan.Permissions, string(permission))
	}
	if access.Write.BlockedBy(view.Maintenance) || activity.BlockedBy(view.Maintenance) {
		plan.Maintenance = view.Maintenance.String()
	}
	recent, err := a.recentFiles(ctx, project)
	plan.Files, plan.Layers = slices.Collect(maps.Keys(recent.holders)), recent.layers
	if !access.CallerOf(ctx).MayOn(access.ReleaseRead, access.Project(project)) {
		return http.StatusOK, plan, err // A preview's token learns nothing of other environments.
	}
	if err == nil {
		err = a.DB.Batch(ctx, func(b *pgx.Batch) {
			query.Structs(b, &plan.Images, imagesSQL, environment)
			query.Structs(b, &plan.Withdrawn, withdrawnSQL, environment)
		})
	}
	if err == nil && access.CallerOf(ctx).MayOn(access.EnvRead, environment) {
		plan.Live, err = a.liveService(ctx, project, environment, r.URL.Query().Get("file") == "true")
	}
	if err != nil || commit == "" {
		return http.StatusOK, plan, err
	}
	err = shipment.ReadCommits(ctx, a.DB, environment, channel, commit, &plan)
	return http.StatusOK, plan, err
}
