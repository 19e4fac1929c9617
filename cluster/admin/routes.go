// HTTP routes of the administrative commands.

package admin

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// Routes returns the routes of every command.
func (o *Operator) Routes() []access.Route {
	command := func(name string, p access.Permission, stepUp bool, h http.Handler) access.Route {
		return access.Route{Method: http.MethodPost, Pattern: "/v1/cluster/" + name, Permission: p, StepUp: stepUp, Audit: "cluster." + name, Handler: h}
	}
	read := func(name string, get func(context.Context) any) access.Route {
		serve := func(w http.ResponseWriter, r *http.Request) { access.WriteJSON(w, http.StatusOK, get(r.Context())) }
		return access.Route{Method: http.MethodGet, Pattern: "/v1/cluster/" + name, Permission: access.ClusterRead, Handler: http.HandlerFunc(serve)}
	}
	maintain := func(ctx context.Context, req MaintenanceRequest) (MaintenanceChange, error) {
		return o.SetMaintenance(ctx, req, access.CallerOf(ctx).String())
	}
	return []access.Route{
		command("drain", access.ClusterManage, false, post(o.Drain, noteChange)),
		command("undrain", access.ClusterManage, false, post(o.Undrain, noteChange)),
		command("transfer-leader", access.ClusterManage, false, post(o.TransferLeader, noteChange)),
		command("remove", access.ClusterManage, true, post(o.Remove, noteChange)),
		command("activate", access.ClusterManage, false, post(o.Activate, noteActivation)),
		command("revoke", access.ClusterManage, true, post(o.Revoke, noteRevocation)),
		command("rotate", access.ClusterManage, true, post(o.Rotate, noteRotation)),
		command("maintenance", access.ClusterMaintenance, false, post(maintain, noteMaintenance)),
		read("maintenance", func(context.Context) any { return o.Maintenance() }),
		read("certificates", func(ctx context.Context) any { return o.Certificates(ctx) }),
	}
}

// post serves one command. note describes it for the audit record; resp is incomplete after an error.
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

func noteChange(req Request, c Change) access.AuditNote {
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

func noteMaintenance(req MaintenanceRequest, c MaintenanceChange) access.AuditNote {
	detail := req.State.String()
	if c.Before.State.Valid() {
		detail = c.Before.State.String() + " -> " + detail
	}
	if req.For != "" {
		detail += " for " + req.For
	}
	return access.AuditNote{Skip: req.DryRun, Target: req.State.String(), Detail: withReason(detail, req.Reason)}
}

func noteActivation(req ActivateRequest, a Activation) access.AuditNote {
	n := access.AuditNote{Skip: req.DryRun, Target: "feature version"}
	if a.After != 0 {
		n.Detail = fmt.Sprintf("%d -> %d", a.Before, a.After)
	}
	return n
}

func noteRevocation(req RevokeRequest, _ Revoked) access.AuditNote {
	var serials []string
	for _, r := range req.Certificates {
		serials = append(serials, r.ID.String())
	}
	return access.AuditNote{Skip: req.DryRun, Target: req.Holder, Detail: withReason("serial "+strings.Join(serials, ", "), req.Reason)}
}

func noteRotation(req RotateRequest, _ Rotated) access.AuditNote {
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
