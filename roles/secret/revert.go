// This file reverts a secret to its previous value. The daemon does that itself, so the value is never sent to the client.

package secret

import (
	"fmt"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// errNoPrevious (FY-SECRET-005) means that no earlier value of the secret is stored.
var errNoPrevious = &access.Fault{Status: http.StatusConflict, Code: "FY-SECRET-005", Message: "the secret has no previous value"}

func (s *Secrets) revert(w http.ResponseWriter, r *http.Request) (_ int, doc model.Change, err error) {
	var in model.RevertRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, doc, withoutQuotes(err)
	}
	ctx, names := r.Context(), []string{in.Name}
	scope, err := s.checkRequest(ctx, in.Scope, names)
	if err != nil {
		return 0, doc, err
	}
	if err := s.checkRemovalOrRevert(ctx, scope, names); err != nil {
		return 0, doc, err
	}
	if found, err := s.named(ctx, scope, names); err != nil {
		return 0, doc, err
	} else if len(found) == 0 {
		return 0, doc, access.ErrNotFound.Because("%s %s has no secret %s", scope.Kind, scope.Name, in.Name).Hinted("see: forgeyard secret list")
	}
	value, version, err := s.Vault.Previous(ctx, scope, in.Name)
	if err != nil {
		return 0, doc, err
	} else if version == 0 {
		return 0, doc, errNoPrevious.Because("no earlier value of %s is stored that could be restored", in.Name).
			Hinted("set the value again: forgeyard secret set %s", in.Name)
	}
	if _, err := s.Vault.Put(ctx, scope, map[string]string{in.Name: value}, store.Text(access.CallerOf(ctx).String(), 256)); err != nil {
		return 0, doc, err
	}
	access.Describe(ctx, in.Scope.String(), fmt.Sprintf("%s, from version %d", in.Name, version))
	doc = model.Change{Meta: meta("SecretChange"), RevertedTo: version}
	if doc.Secrets, err = s.named(ctx, scope, names); err == nil {
		doc.Warnings, err = s.obstacles(ctx, scope)
	}
	return http.StatusOK, doc, err
}
