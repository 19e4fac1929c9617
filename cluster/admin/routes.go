// HTTP routes of the administrative commands.

package admin

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
)

// Routes returns the routes of every command.
func (o *Operator) Routes() []access.Route {
	command := func(name string, p access.Permission, stepUp bool, h http.Handler, doc *access.Doc) access.Route {
		return access.Route{
			Method: http.MethodPost, Pattern: "/v1/cluster/" + name, Permission: p, StepUp: stepUp, Audit: "cluster." + name, Handler: h, Doc: doc,
		}
	}
	read := func(name string, get func(context.Context) any, doc *access.Doc) access.Route {
		serve := func(w http.ResponseWriter, r *http.Request) { access.WriteJSON(w, http.StatusOK, get(r.Context())) }
		return access.Route{Method: http.MethodGet, Pattern: "/v1/cluster/" + name, Permission: access.ClusterRead, Handler: http.HandlerFunc(serve), Doc: doc}
	}
	maintain := func(ctx context.Context, req model.MaintenanceRequest) (model.MaintenanceChange, error) {
		return o.SetMaintenance(ctx, req, access.CallerOf(ctx).String())
	}
	return []access.Route{
		command("drain", access.ClusterManage, false, post(o.Drain, noteChange), &access.Doc{
			Summary: "Move leadership and roles off a member", Request: access.JSONOf[model.MemberRequest](),
			Response: access.JSONOf[model.Change](),
		}),
		command("undrain", access.ClusterManage, false, post(o.Undrain, noteChange),
			&access.Doc{
				Summary: "End a member's drain", Request: access.JSONOf[model.MemberRequest](),
				Response: access.JSONOf[model.Change](),
			}),
		command("transfer-leader", access.ClusterManage, false, post(o.TransferLeader, noteChange),
			&access.Doc{
				Summary: "Move leadership", Request: access.JSONOf[model.MemberRequest](),
				Response: access.JSONOf[model.Change](),
			}),
		command("remove", access.ClusterManage, true, post(o.Remove, noteChange),
			&access.Doc{
				Summary: "Remove a member permanently", Request: access.JSONOf[model.MemberRequest](),
				Response: access.JSONOf[model.Change](),
			}),
		command("activate", access.ClusterManage, false, post(o.Activate, noteActivation), &access.Doc{
			Summary: "Activate the newest feature version", Request: access.JSONOf[model.ActivateRequest](), Response: access.JSONOf[model.Activation](),
		}),
		command("revoke", access.ClusterManage, true, post(o.Revoke, noteRevocation),
			&access.Doc{Summary: "Revoke certificates", Request: access.JSONOf[model.RevokeRequest](), Response: access.JSONOf[model.Revoked]()}),
		command("rotate", access.ClusterManage, true, post(o.Rotate, noteRotation), &access.Doc{
			Summary:  "Perform one step of a certificate authority rotation",
			Request:  access.JSONOf[model.RotateRequest](),
			Response: access.JSONOf[model.Rotated](),
		}),
		command("maintenance", access.ClusterMaintenance, false, post(maintain, noteMaintenance), &access.Doc{
			Summary: "Set the maintenance state", Request: access.JSONOf[model.MaintenanceRequest](), Response: access.JSONOf[model.MaintenanceChange](),
		}),
		read("maintenance", func(context.Context) any { return o.Maintenance() },
			&access.Doc{Summary: "The maintenance state", Response: access.JSONOf[model.Maintenance]()}),
		read("certificates", func(ctx context.Context) any { return o.Certificates(ctx) },
			&access.Doc{Summary: "Certificates and revocations", Response: access.JSONOf[model.Certificates]()}),
	}
}

// post returns the HTTP handler for one command. The callback "note" describes the command for the
// audit record. If the command fails, the callback gets an incomplete response.
func post[Req, Resp any](do func(context.Context, Req) (Resp, error), note func(Req, Resp) access.AuditNote) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var req Req
		if err := access.ReadJSON(w, r, &req); err != nil {
			access.WriteError(w, err)
			return
		}
		resp, err := do(r.Context(), req)
		if n := note(req, resp); n.Skip {
			access.SkipAudit(r.Context())
		} else {
			access.Describe(r.Context(), n.Target, n.Detail)
		}
		if err != nil {
			access.WriteError(w, err)
			return
		}
		access.WriteJSON(w, http.StatusOK, resp)
	})
}

func noteChange(req model.MemberRequest, c model.Change) access.AuditNote {
	n := access.AuditNote{Skip: req.DryRun, Target: req.Node}
	var parts []string
	if c.Name != "" {
		before, after := c.Verdict.Before, c.Verdict.After
		n.Target = c.Name
		parts = append(parts, fmt.Sprintf("voters %d -> %d, available %d -> %d", before.Voters, after.Voters, before.Available, after.Available))
	}
	if c.After.Leader != "" && c.After.Leader != c.Before.Leader {
		parts = append(parts, "leader "+c.Before.Leader+" -> "+c.After.Leader)
	}
	if req.Force {
		parts = append(parts, "forced")
	}
	n.Detail = withReason(strings.Join(parts, ", "), req.Reason)
	return n
}

func noteMaintenance(req model.MaintenanceRequest, c model.MaintenanceChange) access.AuditNote {
	detail := req.State.String()
	if c.Before.State.Valid() {
		detail = c.Before.State.String() + " -> " + detail
	}
	if req.For != "" {
		detail += " for " + req.For
	}
	return access.AuditNote{Skip: req.DryRun, Target: req.State.String(), Detail: withReason(detail, req.Reason)}
}

func noteActivation(req model.ActivateRequest, a model.Activation) access.AuditNote {
	n := access.AuditNote{Skip: req.DryRun, Target: "feature version"}
	if a.After != 0 {
		n.Detail = fmt.Sprintf("%d -> %d", a.Before, a.After)
	}
	return n
}

func noteRevocation(req model.RevokeRequest, _ model.Revoked) access.AuditNote {
	var serials []string
	for _, r := range req.Certificates {
		serials = append(serials, r.ID.String())
	}
	return access.AuditNote{Skip: req.DryRun, Target: req.Holder, Detail: withReason("serial "+strings.Join(serials, ", "), req.Reason)}
}

func noteRotation(req model.RotateRequest, _ model.Rotated) access.AuditNote {
	step := "switch"
	if req.Retire != 0 {
		step = "finish"
	}
	return access.AuditNote{Skip: req.DryRun, Target: "authority", Detail: fmt.Sprintf("%s: %s -> %s", step, req.Rotation.From, req.Rotation.To)}
}

func withReason(detail, reason string) string {
	if reason == "" {
		return detail
	}
	return strings.TrimPrefix(detail+"; reason: "+reason, "; ")
}
