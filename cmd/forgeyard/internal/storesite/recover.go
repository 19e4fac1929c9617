// This file implements `cluster recover store`, which makes this fleet's database the owner of the artifact store at cas.url, even if the store is empty.

package storesite

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
)

// Path is the API route for recovering the artifact store. GET returns the plan, and POST carries it out.
const Path = "/v1/cluster/recover/store"

var (
	errUnconfirmed = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-002", Message: "the confirmation is not this cluster's id; nothing was changed",
		Hint: "forgeyard cluster status shows the id",
	}
	errNoStore = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-010", Message: "this daemon has no artifact store", Hint: "set cas.url and restart it",
	}
)

func (k *Keeper) plan(ctx context.Context, patience time.Duration) (p model.StoreRecovery, err error) {
	if k.URL == "" {
		return p, errNoStore
	}
	own, err := k.readRow(ctx)
	if err != nil {
		return p, err
	}
	p = model.StoreRecovery{APIVersion: "forgeyard.dev/v1", Kind: "StoreRecovery", ClusterID: k.Self.Cluster, Node: k.Self.Name, Site: own.StoreSite}
	surveyor := Surveyor{Cluster: k.Self.Cluster, URL: k.URL, Processes: k.Processes}
	p.Store, err = surveyor.lookAtStore(ctx, model.DatabaseInspection{SystemIdentifier: own.System, Name: own.Database},
		patience)
	var cause *cluster.Error
	// Use == here. errors.Is would also match an outage of the artifact store, which has the same error code as errEmpty.
	if p.Empty = errors.As(err, &cause) && cause == errEmpty; p.Empty {
		err = nil
	}
	p.Needed = p.Store.Site != own.StoreSite
	return p, err
}

// Recover makes this fleet's database the owner of the artifact store. It is idempotent.
func (k *Keeper) Recover(ctx context.Context, req model.StoreRecoveryRequest) (model.StoreRecovery, error) {
	if !strings.EqualFold(strings.TrimSpace(req.Confirm), k.Self.Cluster.String()) {
		return model.StoreRecovery{}, errUnconfirmed
	}
	p, err := k.plan(ctx, Patience)
	if err != nil || !p.Needed {
		return p, err
	}
	if err := Refusal(p.Store, model.StoreChoices{TakeStore: req.TakeStore}); err != nil {
		return p, err
	}
	// Pass no Site option, so that Open takes ownership of an empty store.
	blobs, err := artifact.Open(ctx, k.URL, k.Self.Cluster, artifact.Options{})
	if err != nil {
		return p, err
	}
	defer blobs.Close()
	notes, notesErr := artifact.NotesIn(blobs)
	kept, keptErr := artifact.KeptIn(blobs)
	if err := errors.Join(notesErr, keptErr); err != nil {
		return p, err
	}
	// Call Stat only for its side effect of creating the directories of the artifact store's long-term
	// area. Daemons that were running before the store was lost assume that those directories exist.
	if _, err := kept.Stat(ctx, artifactmodel.Digest{}); !errors.Is(err, artifact.ErrMissing) && err != nil {
		return p, err
	}
	err = k.name(ctx, notes, p.Site, record{Highest: p.Store.Highest})
	k.suspect.Store(true)
	p.Done = err == nil
	return p, err
}

// Routes returns the API routes that plan and perform the recovery of the artifact store. They act on the store as this daemon sees it.
func (k *Keeper) Routes() []access.Route {
	plan := func(w http.ResponseWriter, r *http.Request) {
		p, err := k.plan(r.Context(), Glance)
		reply(w, p, err)
	}
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: Path, Permission: access.ClusterRecover, Handler: http.HandlerFunc(plan),
			Doc: &access.Doc{Summary: "Plan the recovery of the artifact store", Response: access.JSONOf[model.StoreRecovery]()},
		},
		{
			Method: http.MethodPost, Pattern: Path, Permission: access.ClusterRecover, StepUp: true,
			Audit: "cluster.recover_store", Handler: http.HandlerFunc(k.serve),
			Doc: &access.Doc{
				Summary: "Make this fleet the artifact store's owner", Request: access.JSONOf[model.StoreRecoveryRequest](),
				Response: access.JSONOf[model.StoreRecovery](),
			},
		},
	}
}

func (k *Keeper) serve(w http.ResponseWriter, r *http.Request) {
	var req model.StoreRecoveryRequest
	if err := access.ReadJSON(w, r, &req); err != nil {
		access.WriteError(w, err)
		return
	}
	AllowRecoveryTime(w)
	p, err := k.Recover(r.Context(), req)
	was := "no site"
	if p.Store.Site.Generation != 0 {
		was = p.Store.Site.String()
	}
	if p.Done {
		access.Describe(r.Context(), "artifact store", was+" -> "+p.Site.String())
	}
	reply(w, p, err)
}

// AllowRecoveryTime extends the HTTP write deadline of a recovery request. The default is too short,
// because a recovery first waits to see whether another copy of the cluster is using the bucket.
func AllowRecoveryTime(w http.ResponseWriter) {
	// This fails only if the writer has no deadline, or if the client has gone.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(RecoveryTimeout))
}

func reply(w http.ResponseWriter, p model.StoreRecovery, err error) {
	if err != nil {
		access.WriteError(w, err)
		return
	}
	access.WriteJSON(w, http.StatusOK, p)
}
