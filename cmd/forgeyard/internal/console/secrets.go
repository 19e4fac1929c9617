// This file lists and sets stored secrets, on the secrets page and on an environment's page.

package console

import (
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/secret/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func (v *visit) secrets() any {
	return struct {
		Secrets []model.Secret
		MaySet  bool
	}{readWith(v, v.console.api.Secrets, model.Scope{}).Secrets, access.CallerOf(v.request.Context()).MaySomewhere(access.SecretManage)}
}

// secretRow describes one of an environment's secrets by its name, and whether its service or its backup uses it.
type secretRow struct{ Name, State string }

// secretRows merges the secrets that the live revision refers to with the stored ones. The list of stored secrets may be
// empty because the user is not allowed to read it.
func secretRows(e service.Environment, stored []model.Secret) (rows []secretRow) {
	states := map[string]string{}
	for _, s := range stored {
		states[s.Name] = "unused"
		if len(s.UsedBy) > 0 {
			states[s.Name] = "used" // This includes a secret that only the environment's backup uses.
		}
	}
	for _, name := range e.Secrets {
		states[name] = "used"
	}
	for _, name := range e.NewerSecrets {
		states[name] = "waiting"
	}
	for _, name := range slices.Sorted(maps.Keys(states)) {
		rows = append(rows, secretRow{name, states[name]})
	}
	return rows
}

// setSecret stores a secret without a confirmation page, because that page would contain the value.
func setSecret(v *visit, q *question, confirmed bool) *access.Problem {
	value := strings.ReplaceAll(q.Fields.Get("value"), "\r\n", "\n") // Browsers send line breaks as CRLF.
	q.Fields.Del("value")
	q.Back = "/console/secrets"
	if !confirmed {
		return problemOf(access.ErrBadRequest.Because("a secret can be set only through the form on the secrets page"))
	}
	in := model.SetRequest{Values: map[string]string{strings.TrimSpace(q.Fields.Get("name")): model.Entered(value)}}
	if scope := strings.TrimSpace(q.Fields.Get("scope")); q.Fields.Get("kind") == "repository" {
		in.Repository = scope
	} else {
		in.Environment = scope
	}
	_, err := v.console.api.SetSecrets(v.request.Context(), in)
	if err == nil && in.Environment != "" && len(readAllowed(v, with(v.console.api.Environment, in.Environment)).NewerSecrets) > 0 {
		q.Next = pagePath("environments", in.Environment) // Continue on the environment's page, which offers a restart to apply the secret.
	}
	return problemOf(err)
}
