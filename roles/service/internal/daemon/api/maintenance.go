// This file begins and ends an environment's maintenance, and checks that its hosts can enforce rules.

package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a API) maintenanceRoutes(environment string) []access.Route {
	doc := access.JSONOf[model.Environment]()
	return []access.Route{
		{
			Method: http.MethodPost, Pattern: environment + "/maintenance/on", Permission: access.EnvDeploy, Activity: access.Write,
			Audit: "env.maintenance.on", Handler: access.JSON(a.beginMaintenance),
			Doc: &access.Doc{
				Summary: "Answer an environment's visitors with a maintenance page", Request: access.JSONOf[model.MaintenanceRequest](), Response: doc,
				Parameters: []access.Parameter{
					access.Query[string]("keep", "Comma-separated fields to keep from the maintenance in progress."),
					access.Query[string]("moves", "The database that env replicate is moving during this maintenance."),
					access.Query[bool]("moves_fleet", "Whether the fleet is moving to a new server."),
				},
			},
		},
		{
			Method: http.MethodPost, Pattern: environment + "/maintenance/off", Permission: access.EnvDeploy, Activity: access.Write,
			Audit: "env.maintenance.off", Handler: access.JSON(a.endMaintenance),
			Doc: &access.Doc{Summary: "End an environment's maintenance", Response: doc},
		},
	}
}

func (a API) beginMaintenance(w http.ResponseWriter, r *http.Request) (int, model.Environment, error) {
	var in model.MaintenanceRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Environment{}, err
	}
	if err := in.Validate(); err != nil {
		return 0, model.Environment{}, model.ErrInvalid.Because("%v", err)
	}
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return 0, model.Environment{}, err
	}
	access.Describe(r.Context(), "environment/"+p.Name, in.Reason)
	if err := p.Settings.CheckHasVisitors(); err != nil {
		return 0, model.Environment{}, err
	}
	m := model.Maintenance{By: caller(r), Reason: in.Reason, Allow: in.Allow, RetryAfter: cmp.Or(in.RetryAfter, model.Duration(model.DefaultRetryAfter))}
	if m.Moves = r.URL.Query().Get("moves"); m.Moves != "" && model.CheckName(m.Moves) != nil {
		return 0, model.Environment{}, model.ErrInvalid.Because("moves: %.80q is not an environment", m.Moves)
	}
	// Older daemons would drop the field, and so disagree about the digest of the rules.
	m.MovesFleet = r.URL.Query().Get("moves_fleet") == "true" && a.View().Feature >= fsm.Feature14
	if in.Page != "" {
		m.PageDigest = fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(in.Page)))
	}
	if err := keepFields(&m, p.Maintenance, r.URL.Query().Get("keep")); err != nil {
		return 0, model.Environment{}, err
	}
	begin := func(b *pgx.Batch) { record.QueueBeginMaintenance(b, p.Name, m, in.Page) }
	if err := a.Store.Batch(r.Context(), begin); err != nil {
		return 0, model.Environment{}, err
	}
	return a.replaceKept(r.Context(), p.Name, model.MaintenanceRule)
}

// keepFields copies the named fields from inProgress, the current maintenance settings, to m. The
// parameter fields is a comma-separated list. inProgress may be nil.
func keepFields(m, inProgress *model.Maintenance, fields string) error {
	from := cmp.Or(inProgress, m)
	for field := range strings.SplitSeq(fields, ",") {
		switch field {
		case "":
		case "page":
			m.PageDigest = cmp.Or(m.PageDigest, from.PageDigest)
		case "allow":
			m.Allow = from.Allow
		case "retry_after":
			m.RetryAfter = from.RetryAfter
		case "reason":
			m.Reason, m.Moves, m.MovesFleet = from.Reason, from.Moves, from.MovesFleet
		default:
			return model.ErrInvalid.Because("keep: %.40q is not page, allow, retry_after or reason", field)
		}
	}
	return nil
}

func (a API) endMaintenance(_ http.ResponseWriter, r *http.Request) (int, model.Environment, error) {
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return 0, model.Environment{}, err
	}
	access.Describe(r.Context(), "environment/"+p.Name, "")
	if err := a.refuseToOpen(r.Context(), p); err != nil {
		return 0, model.Environment{}, err
	}
	end := func(b *pgx.Batch) { record.QueueEndMaintenance(b, p.Name, caller(r)) }
	if err := a.Store.Batch(r.Context(), end); err != nil {
		return 0, model.Environment{}, err
	}
	return a.replaceKept(r.Context(), p.Name, model.MaintenanceRule)
}

// refuseToOpen returns an error if an environment's maintenance cannot end now.
func (a API) refuseToOpen(ctx context.Context, p place) error {
	if p.Undo != nil && p.Undo.Progress.Closed {
		return p.refuseDuringUndo()
	}
	return a.refuseDuringMove(ctx, p)
}

// refuseDuringMove returns an error if the end of a move's maintenance would not open the site. That maintenance is
// the fleet's only record of the move.
func (a API) refuseDuringMove(ctx context.Context, p place) error {
	m := p.Maintenance
	if !m.IsForMove() {
		return nil
	}
	move, advice := m.ExplainMove()
	refuse := func(obstacle string) error {
		return model.ErrMoving.Because("%s has not finished, and %s; nothing was changed", move, obstacle).
			Hinted("%s", advice)
	}
	if !p.Serves() {
		return refuse(p.Name + " is stopped")
	}
	if m.Moves == "" || m.Moves == p.Name {
		return nil
	}
	database, err := a.find(ctx, m.Moves)
	switch {
	case errors.Is(err, model.ErrNoEnvironment):
	case err != nil:
		return err
	case database.Settings.External != nil: // The applications use the new server.
	case !database.Serves(), database.Maintenance.IsForMove():
		return refuse("that database is closed")
	}
	return nil
}

// replaceKeptSQL updates an environment's access rule or maintenance rule to the current generation. The rule then
// overrides any that hosts have kept from before a database restore. %[1]s selects which of the two rules is updated.
const replaceKeptSQL = `
UPDATE forge.environments SET %[1]s_edition = forge.next_edition(%[1]s_edition)
 WHERE name = $1 AND coalesce((%[1]s_edition->>'generation')::bigint, 1) < (SELECT generation FROM coordination.cluster)`

// replaceKept forces the hosts to apply the access or maintenance rule that is in the database, and
// returns the environment. This matters after a database restore, when a host may still enforce a
// newer rule. The host's rule is replaced even if the API request left the database's rule unchanged.
func (a API) replaceKept(ctx context.Context, name string, rule model.Rule) (int, model.Environment, error) {
	if _, err := a.Store.Exec(ctx, fmt.Sprintf(replaceKeptSQL, rule), name); err != nil {
		return 0, model.Environment{}, err
	}
	a.Bus.Notify(events.Rollouts)
	return a.environment(ctx, name)
}
