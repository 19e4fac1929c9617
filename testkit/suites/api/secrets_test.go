// This file tests the routes of stored secrets, their keys and trusted agents.

package api

import (
	"os"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/roles/secret/model"
)

func askSecrets(w *world) {
	ctx, shop := w.ctx, model.Scope{Repository: "acme/shop"}
	require.NoError(w.t, os.WriteFile(w.SecretKeyFile(), []byte(secret.NewKey()), 0o600))
	w.ok(w.api.SetSecrets(ctx, model.SetRequest{Scope: shop, Values: map[string]string{"A": "first value", "B": "second value"}}))
	_, err := w.api.RevertSecret(ctx, model.RevertRequest{Scope: shop, Name: "A"})
	assert.ErrorContains(w.t, err, "no earlier value of A")
	w.ok(w.api.SetSecrets(ctx, model.SetRequest{Scope: shop, Values: map[string]string{"A": "a mistake"}}))
	assert.EqualValues(w.t, 1, must(w.api.RevertSecret(ctx, model.RevertRequest{Scope: shop, Name: "A"}))(w).RevertedTo)
	w.ok(w.api.RemoveSecrets(ctx, model.RemoveRequest{Scope: shop, Names: []string{"A"}}))

	// The token scope env/acme covers all environments of the project acme, but no repository.
	team := must(client.NewWithTransport([]string{"http://localhost"}, bearer{w.token("team", "secret.manage:env/acme", "secret.read:env/acme", "secret.manage:env/acme/shop"), w.Nodes[0].Client().Transport}))(w)
	w.ok(team.SetSecrets(ctx, model.SetRequest{Scope: model.Scope{Environment: "acme/web"}, Values: map[string]string{"C": "third value"}}))
	_, err = team.SetSecrets(ctx, model.SetRequest{Scope: shop, Values: map[string]string{"B": "another value"}})
	assert.ErrorContains(w.t, err, "lacks the permission")
	for name, caller := range map[string]*client.Client{"B": w.api, "C": team} {
		if list := must(caller.Secrets(ctx, model.Scope{}))(w).Secrets; assert.Len(w.t, list, 1) {
			assert.Equal(w.t, name, list[0].Name)
		}
	}

	key := must(w.api.SecretKeys(ctx))(w).Keys[0].ID
	w.ok(w.api.EncryptSecrets(ctx, key))
	require.NoError(w.t, os.WriteFile(w.SecretKeyFile(), []byte("a line that an editor has broken"), 0o600))
	_, err = w.admin.ForgetSecretKey(ctx, key)
	assert.ErrorContains(w.t, err, "nothing was deleted")
	require.NoError(w.t, os.Remove(w.SecretKeyFile()))
	assert.Equal(w.t, []string{"environment acme/web: C", "repository acme/shop: B"}, must(w.admin.ForgetSecretKey(ctx, key))(w).Removed)
	assert.True(w.t, must(w.api.TrustAgent(ctx, "unseen", model.TrustRequest{}))(w).Unknown)
	w.ok(w.api.TrustAgent(ctx, "unseen", model.TrustRequest{Trusted: true}))
	assert.False(w.t, must(w.api.TrustAgent(ctx, "unseen", model.TrustRequest{}))(w).Unknown, "it was trusted before its first connection")
	w.ok(w.api.TrustAgent(ctx, "another", model.TrustRequest{}))
}
