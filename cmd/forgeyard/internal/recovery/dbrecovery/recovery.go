// Package dbrecovery implements `cluster recover database`. It accepts a PostgreSQL server that lacks commits, or is a
// different system, by starting a new generation in PostgreSQL and in Raft.
package dbrecovery

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Path is the route of the plan (GET) and of the recovery (POST).
const Path = "/v1/cluster/recover/database"

// Action names a recovery in the audit log.
const Action = "cluster.recover_database"

// recoveryTimeout overrides the short default timeout of calls between nodes, because a recovery migrates and
// reads whole tables. A call that a follower forwards to the leader is still limited to transport.MaxCallTimeout.
const recoveryTimeout = 10 * time.Minute

var (
	errNotNeeded = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-DB-032", Message: "the database needs no recovery; nothing was changed",
		Hint: "see what else is wrong: forgeyard cluster doctor",
	}
	errUnconfirmed = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-DB-033", Message: "the confirmation is not this cluster's id; nothing was changed",
		Hint: "forgeyard cluster status shows the id",
	}
)

// Recovery performs a database recovery through one daemon's PostgreSQL connections and coordination backend.
type Recovery struct {
	Store   *store.Store
	Backend cluster.Backend
	// Migrate upgrades the schema of a database that was restored from an older Forgeyard version's dump. It runs before the recovery.
	Migrate func(context.Context) error
	// If Reason is set, a recovery is needed regardless of the database's state.
	Reason string
	// LackedKeys, if set, returns those of the given secret key ids that this daemon does not have.
	LackedKeys func(ids []string) []string
	// Surveyor inspects the artifact store and the publishers for the generations that they have recorded.
	Surveyor storesite.Surveyor
	Choices  model.StoreChoices
}

// Plan reports what a recovery would do, without changing anything.
func (r Recovery) Plan(ctx context.Context) (model.DatabaseRecovery, error) {
	return r.plan(ctx, storesite.Glance)
}

func (r Recovery) plan(ctx context.Context, patience time.Duration) (model.DatabaseRecovery, error) {
	db, err := r.Store.Inspect(ctx)
	if err != nil {
		return model.DatabaseRecovery{}, err
	}
	// Read the Raft view after the database. Otherwise, if a role got a new epoch between the two reads, the database would wrongly seem to be ahead of Raft.
	v := r.Backend.View()
	p := model.DatabaseRecovery{
		APIVersion: "forgeyard.dev/v1", Kind: "DatabaseRecovery", ClusterID: v.ClusterID, Database: db, Reason: cmp.Or(r.Reason, db.Problem),
		From: v.Generation, To: max(v.Generation, db.Generation, db.HighestFence.Generation) + 1,
	}
	if r.LackedKeys != nil {
		p.MissingSecretKeys = r.LackedKeys(db.SecretKeys)
	}
	switch {
	case p.Reason != "":
	case db.Generation != v.Generation:
		p.Reason = fmt.Sprintf("the database is at generation %d and Raft at %d: a recovery was interrupted", db.Generation, v.Generation)
	case db.HighestFence.Above(model.CommitStamp{Generation: v.Generation, Epoch: v.Epoch}), db.HighestEpoch > v.Epoch:
		p.Reason = fmt.Sprintf("the database has seen epoch %d, above Raft's %d", db.HighestEpoch, v.Epoch)
	}
	for _, x := range v.Releases {
		if p.Reason == "" && v.Role(x.Role).Vacant() && (x.Code == cluster.CodeDatabaseAhead || x.Code == cluster.CodeDatabaseHistory) {
			p.Reason = fmt.Sprintf("%s stays unassigned: %s", x.Role, x.Reason)
		}
	}
	if p.Reason == "" && r.Choices.Generation != 0 {
		p.Reason = "the operator has requested a new generation"
	}
	if p.Needed = p.Reason != ""; !p.Needed {
		return p, nil
	}
	p.Store = r.Surveyor.Survey(ctx, db, patience)
	p.To, err = storesite.NextGeneration(p.Store, p.To-1, r.Choices)
	return p, err
}

// Run recovers the database. It must be called on the leader, because it makes a Raft proposal. It updates PostgreSQL first and
// Raft second. If the Raft update fails, the daemons keep refusing the database, and calling Run again completes the recovery.
func (r Recovery) Run(ctx context.Context) (model.DatabaseRecovery, error) {
	v := r.Backend.View()
	if v.Admits(fsm.RaiseGeneration{}) != nil {
		return model.DatabaseRecovery{}, cluster.RequireFeature(v.View, features.Floor, "recovering the database")
	}
	if v.Stale(time.Now()) {
		return model.DatabaseRecovery{}, cluster.ErrNoQuorum.Because("recovering the database needs a quorum; nothing was changed")
	}
	if err := r.Migrate(ctx); err != nil {
		return model.DatabaseRecovery{}, err
	}
	p, err := r.plan(ctx, storesite.Patience)
	if err != nil {
		return p, err
	}
	if !p.Needed {
		return p, errNotNeeded
	}
	if err := storesite.RecoverDatabase(ctx, p.Store, r.Store, p.Database.Generation, p.To, r.Choices); err != nil {
		return p, err
	}
	raise := fsm.RaiseGeneration{Expected: p.From, To: p.To, MinEpoch: p.Database.HighestEpoch}
	_, err = r.Backend.Propose(context.WithoutCancel(ctx), fsm.Proposal{Request: cluster.NewRequestID(), Command: raise})
	p.Done = err == nil
	return p, err
}

// leaderCall is the RPC that forwards a database recovery to the leader. The request holds the operator's StoreChoices,
// and the reply is the leader's Plan as JSON. Without any choices the request is empty.
type leaderCall = membership.LeaderCall[model.StoreChoices, []byte]

// These describe the routes' parameters in the API reference.
var (
	generationParameter = access.Query[uint64]("generation", "The new generation; the next free one if absent.")
)

// Routes returns the HTTP routes that plan and run a database recovery. Any node can serve them. control is nil on a standalone node.
func (r Recovery) Routes(control membership.Control) []access.Route {
	leader := membership.NewLeaderCall(r.Backend, control, "recover-database", func(ctx context.Context, choices model.StoreChoices) ([]byte, error) {
		r := r
		r.Choices = choices
		p, err := r.Run(ctx)
		if err != nil {
			return nil, err
		}
		return json.Marshal(p)
	})
	serve := func(w http.ResponseWriter, req *http.Request) (model.DatabaseRecovery, error) {
		return r.serve(w, req, leader)
	}
	return []access.Route{
		{
			Doc: &access.Doc{
				Summary: "Plan the recovery of the database", Response: access.JSONOf[model.DatabaseRecovery](),
				Parameters: []access.Parameter{generationParameter},
			},
			Method: http.MethodGet, Pattern: Path, Permission: access.ClusterRecover,
			Handler: answer(func(_ http.ResponseWriter, req *http.Request) (model.DatabaseRecovery, error) {
				ctx, cancel := context.WithTimeout(req.Context(), time.Minute)
				defer cancel()
				r := r
				if text := req.URL.Query().Get("generation"); text != "" {
					n, err := strconv.ParseUint(text, 10, 64)
					if err != nil {
						return model.DatabaseRecovery{}, access.ErrBadRequest.Because("generation must be a number, not %.40q", text)
					}
					r.Choices.Generation = fsm.Generation(n)
				}
				return r.Plan(ctx)
			}),
		},
		{
			Method: http.MethodPost, Pattern: Path, Permission: access.ClusterRecover, StepUp: true, Audit: Action, Handler: answer(serve),
			Doc: &access.Doc{
				Summary: "Accept the database under a new generation", Request: access.JSONOf[model.DatabaseRecoveryRequest](),
				Response: access.JSONOf[model.DatabaseRecovery](),
			},
		},
	}
}

func (r Recovery) serve(w http.ResponseWriter, req *http.Request, leader *leaderCall) (model.DatabaseRecovery, error) {
	var body model.DatabaseRecoveryRequest
	if err := access.ReadJSON(w, req, &body); err != nil {
		return model.DatabaseRecovery{}, err
	}
	if !strings.EqualFold(strings.TrimSpace(body.Confirm), r.Backend.Self().Cluster.String()) {
		return model.DatabaseRecovery{}, errUnconfirmed
	}
	access.Describe(req.Context(), "postgresql", "")
	storesite.AllowRecoveryTime(w)
	ctx, cancel := context.WithTimeout(req.Context(), recoveryTimeout)
	defer cancel()
	text, err := leader.Do(ctx, body.StoreChoices)
	if err != nil {
		return model.DatabaseRecovery{}, err
	}
	var p model.DatabaseRecovery
	if err := json.Unmarshal(text, &p); err != nil {
		return model.DatabaseRecovery{}, err
	}
	access.Describe(req.Context(), "postgresql", p.Detail())
	return p, nil
}

func answer(do func(http.ResponseWriter, *http.Request) (model.DatabaseRecovery, error)) http.Handler {
	return access.JSON(func(w http.ResponseWriter, req *http.Request) (int, model.DatabaseRecovery, error) {
		p, err := do(w, req)
		return http.StatusOK, p, err
	})
}
