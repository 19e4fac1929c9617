// This file contains the HTTP routes of doctor, why, whatif and history. They answer 200 also without a quorum or PostgreSQL.

package doctor

import (
	"context"
	"net/http"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
)

// AskTimeout is the timeout for querying the state of a node or of PostgreSQL. It roughly bounds the response time of doctor's routes.
const AskTimeout = time.Second

// Source gathers the facts that the routes need. Examiner implements it.
type Source interface {
	Status(ctx context.Context) (health.ClusterStatus, fsm.View)
	// Probe contacts the members and returns those that answer now. It is needed because the cluster status may still show a member as healthy a second after
	// it has stopped.
	Probe(ctx context.Context) membership.Reachable
	Gather(ctx context.Context) Input
	Survey(ctx context.Context) Survey
	History(ctx context.Context) diagnosis.History
}

// These describe the routes' parameters in the API reference.
var (
	roleParameter    = access.Query[string]("role", "A role, such as scheduler.")
	loseParameter    = access.Query[[]string]("lose", "The names or ids of daemons, or the names of hosts.")
	subjectParameter = access.Query[string]("subject", "Only what concerns this subject or one below it.")
	sinceParameter   = access.Query[time.Time]("since", "Nothing older than this.")
	limitParameter   = access.Query[int]("limit", "The most rows to return.")
)

// Routes returns the routes of doctor, why, whatif and history.
func Routes(src Source) []access.Route {
	return []access.Route{
		get("/v1/cluster/doctor", access.ClusterRead, func(r *http.Request) (diagnosis.Report, error) { return Examine(src.Gather(r.Context())), nil },
			&access.Doc{Summary: "Run every check", Response: access.JSONOf[diagnosis.Report]()}),
		get("/v1/cluster/why", access.ClusterRead, func(r *http.Request) (diagnosis.Why, error) {
			in := src.Gather(r.Context())
			row, err := FindRole(in.Status, r.URL.Query().Get("role"))
			if err != nil {
				return diagnosis.Why{}, err
			}
			return Explain(in, row), nil
		}, &access.Doc{
			Summary: "Why a role is active or not", Response: access.JSONOf[diagnosis.Why](),
			Parameters: []access.Parameter{roleParameter},
		}),
		get("/v1/cluster/whatif", access.ClusterRead, func(r *http.Request) (diagnosis.WhatIf, error) {
			survey := src.Survey(r.Context())
			answers := src.Probe(r.Context())
			s, v := src.Status(r.Context())
			for i, m := range s.Members {
				if !answers[m.Node] {
					s.Members[i].Health = health.MemberUnreachable
				}
			}
			return survey.Lose(s, v, r.URL.Query()["lose"])
		}, &access.Doc{
			Summary: "What losing machines would do", Response: access.JSONOf[diagnosis.WhatIf](),
			Parameters: []access.Parameter{loseParameter},
		}),
		get("/v1/cluster/history", access.ClusterRead, func(r *http.Request) (diagnosis.History, error) { return history(src, r) }, &access.Doc{
			Summary: "Changes of leaders, owners and members", Response: access.JSONOf[diagnosis.History](),
			Parameters: []access.Parameter{subjectParameter, roleParameter, sinceParameter, limitParameter},
		}),
		get("/v1/cluster/goroutines", access.ClusterManage, func(*http.Request) (diagnosis.Goroutines, error) {
			var text strings.Builder
			err := pprof.Lookup("goroutine").WriteTo(&text, 1)
			return diagnosis.Goroutines{APIVersion: health.APIVersion, Kind: "Goroutines", Text: text.String()}, err
		},
			&access.Doc{Summary: "This daemon's goroutines", Response: access.JSONOf[diagnosis.Goroutines]()}),
	}
}

func history(src Source, r *http.Request) (diagnosis.History, error) {
	query := r.URL.Query()
	limit, err := access.QueryInt(query, "limit", 50, historyRows)
	if err != nil {
		return diagnosis.History{}, err
	}
	since, err := access.QueryTime(query, "since")
	if err != nil {
		return diagnosis.History{}, err
	}
	subject := query.Get("subject")
	if ref := query.Get("role"); ref != "" {
		s, _ := src.Status(r.Context())
		row, err := FindRole(s, ref)
		if err != nil {
			return diagnosis.History{}, err
		}
		subject = "role/" + row.Role.String()
	}
	return src.History(r.Context()).Filter(subject, since, limit), nil
}

func get[T any](pattern string, p access.Permission, answer func(*http.Request) (T, error), doc *access.Doc) access.Route {
	return access.Route{Method: http.MethodGet, Pattern: pattern, Permission: p, Doc: doc,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			doc, err := answer(r)
			if err != nil {
				access.WriteError(w, err)
				return
			}
			access.WriteJSON(w, http.StatusOK, doc)
		})}
}
