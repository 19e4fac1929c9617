// This file contains the routes of service tokens: create, list and revoke.

package credentials

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/module"
)

const apiVersion = "forgeyard.dev/v1"

var errFull = &access.Fault{
	Status: http.StatusConflict, Code: "FY-AUTH-011", Message: fmt.Sprintf("the cluster has its maximum of %d service tokens", fsm.MaxServiceTokens),
	Hint: "revoke one that is not needed: forgeyard token list",
}

// Module returns the daemon module for service tokens. It serves their API routes, and adds their findings to `forgeyard cluster doctor`.
func (t Tokens) Module() module.Module {
	one := access.JSONOf[model.ServiceToken]()
	return module.Module{Name: "service-tokens", Findings: t.Findings, Routes: []access.Route{
		{
			Method: http.MethodGet, Pattern: "/v1/tokens", Permission: access.ClusterRead, Handler: access.JSON(t.list),
			Doc: &access.Doc{Summary: "List service tokens", Response: access.JSONOf[model.ServiceTokenList]()},
		},
		{ // This route requires the admin socket or an admin certificate. Otherwise a stolen token could create another with more permissions.
			Method: http.MethodPost, Pattern: "/v1/tokens", Permission: access.ClusterManage, StepUp: true,
			Audit: "token.create", Handler: access.JSON(t.create),
			Doc: &access.Doc{Summary: "Create a service token", Request: access.JSONOf[model.ServiceTokenRequest](), Response: one},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/tokens/{id}/revoke", Permission: access.ClusterManage, Audit: "token.revoke", Handler: access.JSON(t.revoke),
			Doc: &access.Doc{Summary: "Revoke a service token, by its id or its name", Response: one},
		},
	}}
}

func (t Tokens) all() []model.ServiceToken {
	all := []model.ServiceToken{}
	for _, stored := range t.Backend.View().ServiceTokens {
		all = append(all, t.document(stored))
	}
	slices.SortStableFunc(all, func(x, y model.ServiceToken) int {
		return cmp.Or(cmp.Compare(x.Name, y.Name), x.ExpiresAt.Compare(y.ExpiresAt))
	})
	return all
}

func (t Tokens) list(http.ResponseWriter, *http.Request) (int, model.ServiceTokenList, error) {
	return http.StatusOK, model.ServiceTokenList{APIVersion: apiVersion, Kind: "ServiceTokenList", Tokens: t.all()}, nil
}

// Check validates a request. Its error is an access.ErrBadRequest.
func Check(in model.ServiceTokenRequest, custom []access.Permission) error {
	signed := token.Request{Subject: in.Name, Permissions: in.Permissions, TTLSeconds: int64(token.MinLifetime / time.Second)}
	switch size := len(join(in.Permissions, " ")); {
	case in.TTLSeconds < signed.TTLSeconds || in.TTLSeconds > int64(MaxLifetime/time.Second):
		return access.ErrBadRequest.Because("the lifetime must be between a minute and %d days", MaxLifetime/(24*time.Hour))
	case size > fsm.MaxPermissions:
		return access.ErrBadRequest.Because("the permissions have %d bytes, and the limit is %d; use prefixes such as shop/*, or several tokens",
			size, fsm.MaxPermissions)
	}
	return signed.CheckWith(custom)
}

func (t Tokens) create(w http.ResponseWriter, r *http.Request) (_ int, doc model.ServiceToken, err error) {
	var in model.ServiceTokenRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, doc, err
	}
	if err := Check(in, t.Custom()); err != nil {
		return 0, doc, err
	}
	ctx, now := r.Context(), t.Now()
	secret := newSecret(now)
	stored := fsm.ServiceToken{
		ID: ID(secret), Name: in.Name, Permissions: join(in.Permissions, " "), By: fsm.Clip(access.CallerOf(ctx).String(), fsm.MaxBy),
		Since: fsm.UnixMilli(now.UnixMilli()), Expires: fsm.UnixMilli(now.UnixMilli() + 1000*in.TTLSeconds),
	}
	doc = t.described(r, t.document(stored))
	if err := t.checkRoom(ctx); err != nil {
		return 0, doc, err
	}
	doc.Token = secret
	return http.StatusCreated, doc, t.Committer.Commit(ctx, fsm.AddServiceToken{Token: stored})
}

// checkRoom returns an error if the cluster has its maximum of tokens. One may just have been revoked through another
// daemon.
func (t Tokens) checkRoom(ctx context.Context) error {
	isFull := func() bool {
		valid := slices.DeleteFunc(t.all(), func(old model.ServiceToken) bool { return old.Expired })
		return len(valid) >= fsm.MaxServiceTokens
	}
	if !isFull() {
		return nil
	}
	if err := t.Committer.CatchUp(ctx); err != nil {
		return err
	}
	if isFull() {
		return errFull
	}
	return nil
}

// described records the token's id, permissions and expiry in the request's audit record. It returns doc with APIVersion and Kind set.
func (t Tokens) described(r *http.Request, doc model.ServiceToken) model.ServiceToken {
	access.Describe(r.Context(), "token/"+doc.Name, fmt.Sprintf("id %s, %s, until %s", doc.ID, join(doc.Permissions, ","), doc.ExpiresAt.Format(time.RFC3339)))
	doc.APIVersion, doc.Kind = apiVersion, "ServiceToken"
	return doc
}

// minPrefix is the minimum length of an abbreviated token ID, so that a mistyped name is not mistaken for one.
const minPrefix = 8

func (t Tokens) revoke(_ http.ResponseWriter, r *http.Request) (_ int, doc model.ServiceToken, err error) {
	if err := t.Committer.CatchUp(r.Context()); err != nil {
		return 0, doc, err
	}
	given := r.PathValue("id")
	var ids []string
	for _, one := range t.all() {
		if one.Name == given || len(given) >= minPrefix && strings.HasPrefix(one.ID, strings.ToLower(given)) {
			doc, ids = one, append(ids, one.ID)
		}
	}
	switch {
	case len(ids) == 0:
		return 0, doc, access.ErrNotFound.Because("no service token has that name or id").Hinted("list them with: forgeyard token list")
	case len(ids) > 1:
		return 0, doc, access.ErrBadRequest.Because("%d tokens have the name or id %s", len(ids), given).
			Hinted("give one of the ids: %.500s", strings.Join(ids, ", "))
	}
	var id fsm.CredentialID
	doc = t.described(r, doc)
	if err := id.UnmarshalText([]byte(doc.ID)); err != nil {
		return 0, doc, err
	}
	return http.StatusOK, doc, t.Committer.Commit(r.Context(), fsm.RemoveServiceToken{ID: id})
}
