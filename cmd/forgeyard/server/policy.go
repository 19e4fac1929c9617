// This file enforces the attributes of a route for every handler: permission scopes, the need for admin credentials (step-up), maintenance and auditing.

package server

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
)

// errStepUp is returned for a dangerous action that requires the administration socket or an admin
// certificate. A bearer token or an anonymous loopback connection is not enough.
var errStepUp = &access.Fault{
	Status: http.StatusForbidden, Code: "FY-AUTH-020", Message: "this action needs the administration socket or an admin certificate",
	Hint: "on a daemon's host add --endpoint unix://PATH (the setting admin.socket); elsewhere add --cert and --cert-key",
}

// refusal returns why an authenticated caller may not use the route now, or nil if it may.
func (s *Server) refusal(w http.ResponseWriter, r *http.Request, route access.Route) error {
	caller := access.CallerOf(r.Context())
	var denied *access.Fault
	switch err := permitted(w, r, route, caller); {
	case errors.As(err, &denied) && denied.Is(errDenied) && strings.HasPrefix(caller.String(), string(access.ByLogin)+":"):
		return denied.Hinted("ask an admin to give it to one of your groups, in api.oidc.groups")
	case err != nil:
		return err
	case route.StepUp && caller.Means != access.BySocket && caller.Means != access.ByCertificate:
		return errStepUp
	}
	if s.cfg.Idle != nil && !servedWhileIdle(route) {
		if err := s.cfg.Idle(); err != nil {
			return err
		}
	}
	if route.Activity != 0 && s.cfg.Maintenance != nil {
		return route.Activity.Check(s.cfg.Maintenance())
	}
	return nil
}

// servedWhileIdle reports whether a route is about the cluster or this process, and so does not depend on Config.Idle.
func servedWhileIdle(route access.Route) bool {
	return strings.HasPrefix(route.Pattern, "/v1/cluster/") || strings.HasPrefix(route.Pattern, "/v1/debug/") ||
		slices.Contains([]string{"/metrics", "/v1/version", "/v1/openapi.json", "/v1/tokens/grants"}, route.Pattern)
}

// permitted checks that the caller has the route's permission, either unrestricted or with a scope that covers the
// requested resource.
func permitted(w http.ResponseWriter, r *http.Request, route access.Route, caller access.Caller) error {
	if route.Previews != nil && caller.MaySomewhere(access.EnvPreview) && !caller.May(route.Permission) {
		if route.Previews.Name == nil {
			return nil
		}
		project, err := route.Previews.Name(w, r)
		if err != nil || project != "" && caller.MayOn(access.EnvPreview, project) {
			return err
		}
	}
	switch p := route.Permission; {
	case caller.May(p):
		return nil
	case !caller.MaySomewhere(p):
		return errDenied.Because("%s lacks the permission %s", caller, p)
	case route.Scope == nil:
		return errDenied.Because("%s has the permission %s only for some resources, but this request concerns the whole fleet", caller, p)
	case route.Scope.Name == nil:
		return nil
	}
	name, err := route.Scope.Name(w, r)
	if err != nil {
		return err
	}
	return caller.Demand(route.Permission, name)
}

// refusedAction returns the action name for the audit record of a refused request. This is normally
// route.Audit. Some administrative routes leave that empty, because their handlers write the record. A
// refused request never reaches the handler, so for those routes the name is derived from the path.
func refusedAction(route access.Route) string {
	if route.Audit != "" || route.Method == http.MethodGet || !strings.HasPrefix(string(route.Permission), "cluster.") {
		return route.Audit
	}
	return strings.NewReplacer("/v1/", "", "/{id}", "", "/", ".").Replace(route.Pattern)
}

// audited writes an audit record for every authenticated request, even one that is refused.
// Unauthenticated requests go only to the log, so that strangers cannot fill the audit table.
func (s *Server) audited(action string, next http.Handler) http.Handler {
	if action == "" || s.cfg.Audit == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var note access.AuditNote
		out := &problemWriter{statusWriter: statusWriter{ResponseWriter: w, status: http.StatusOK}}
		next.ServeHTTP(out, r.WithContext(access.WithAuditNote(r.Context(), &note)))
		if note.Skip {
			return
		}
		record := cluster.AuditRecord{
			Actor: access.CallerOf(r.Context()).String(), Action: action, Target: cmp.Or(note.Target, r.URL.Path),
			Outcome: "accepted", Detail: note.Detail,
		}
		if out.status >= http.StatusBadRequest {
			var doc access.Document
			_ = json.Unmarshal(out.body, &doc) // If the body is not an error document, the audit record has only the outcome.
			record.Outcome = "refused"
			if doc.Error.OutcomeUnknown {
				record.Outcome = "unknown"
			}
			record.Detail = strings.TrimPrefix(note.Detail+"; "+doc.Error.Code+": "+doc.Error.Message, "; ")
		}
		// A caller must not be able to avoid the audit record by disconnecting.
		if err := s.cfg.Audit.Record(context.WithoutCancel(r.Context()), record); err != nil {
			s.cfg.Logger.Error("an audit record could not be written", "action", record.Action, "actor", record.Actor, "target",
				record.Target, "outcome", record.Outcome, "error", err)
		}
	})
}

// maxProblem is the maximum number of bytes of an error response's body that problemWriter records.
const maxProblem = 16 << 10

// problemWriter keeps the body of an error answer.
type problemWriter struct {
	statusWriter
	body []byte
}

func (w *problemWriter) Write(b []byte) (int, error) {
	if w.status >= http.StatusBadRequest && len(w.body)+len(b) <= maxProblem {
		w.body = append(w.body, b...)
	}
	return w.statusWriter.Write(b)
}
