// This file serves the HTTP routes that explain why a run's jobs wait and that count the queues. Any daemon can serve
// them.

package scheduler

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/scheduler/model"
)

// Database is the part of roles/store that the routes need. They only read.
type Database interface {
	Batch(ctx context.Context, fill func(*pgx.Batch)) error
}

const apiVersion = "forgeyard.dev/v1"

// Routes returns the scheduler's read-only routes. The parameter "authority" reports whether a scheduler is active. It may be nil in a process that does not
// take part in coordination.
func Routes(db Database, authority Authority) []access.Route {
	if authority == nil {
		authority = unknownAuthority{}
	}
	surveyCache := &surveyCache{db: db, now: time.Now}
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: "/v1/runs/{id}/why", Permission: access.RunRead, Handler: whyHandler(db, authority),
			Doc: &access.Doc{Summary: "Why a run's jobs wait", Response: access.JSONOf[model.WhyDocument]()},
		},
		{
			Method: http.MethodGet, Pattern: "/v1/queues", Permission: access.RunRead,
			Handler: queuesHandler(surveyCache, authority),
			Doc:     &access.Doc{Summary: "Count the jobs of each queue", Response: access.JSONOf[model.QueuesDocument]()},
		},
	}
}

type unknownAuthority struct{}

func (unknownAuthority) Scheduler() model.RoleState {
	return model.RoleState{Reason: "this process does not take part in the cluster's coordination"}
}

func whyHandler(db Database, authority Authority) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		doc, err := Why(r.Context(), db, authority.Scheduler(), r.PathValue("id"))
		if err != nil {
			access.WriteError(w, err)
			return
		}
		access.WriteJSON(w, http.StatusOK, doc)
	}
}

func queuesHandler(b *surveyCache, authority Authority) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		found, err := b.read(r.Context())
		if err != nil {
			access.WriteError(w, err)
			return
		}
		access.WriteJSON(w, http.StatusOK, found.document(authority.Scheduler()))
	}
}

// surveyCache caches the queue statistics, so that many polling clients cost no more than one. The slower the
// query was, the longer its result is cached: surveyShare times the query's duration, but at least a second.
type surveyCache struct {
	db  Database
	now func() time.Time

	mu    sync.Mutex // held while the query runs
	last  queueFacts
	fresh time.Time // when the cached result expires
}

func (b *surveyCache) read(ctx context.Context) (queueFacts, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	began := b.now()
	if began.Before(b.fresh) {
		return b.last, nil
	}
	found, err := readQueues(ctx, b.db)
	if err != nil {
		return queueFacts{}, err
	}
	b.last, b.fresh = found, b.now().Add(max(time.Second, surveyShare*b.now().Sub(began)))
	return found, nil
}
