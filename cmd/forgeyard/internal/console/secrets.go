// The page that lists and sets stored secrets.

package console

import (
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/secret/model"
)

func (v *visit) secrets() any {
	return struct {
		Secrets []model.Secret
		MaySet  bool
	}{readWith(v, v.console.api.Secrets, model.Scope{}).Secrets, access.CallerOf(v.request.Context()).MaySomewhere(access.SecretManage)}
}

// setSecret asks no question, because the page of a question would hold the value.
func setSecret(v *visit, q *question, confirmed bool) *access.Problem {
	value := strings.ReplaceAll(q.Fields.Get("value"), "\r\n", "\n") // a browser sends every line break so
	q.Fields.Del("value")
	if q.Back = "/console/secrets"; !confirmed {
		return problemOf(access.ErrBadRequest.Because("use the form of the page"))
	}
	in := model.SetRequest{Values: map[string]string{strings.TrimSpace(q.Fields.Get("name")): model.Entered(value)}}
	if scope := strings.TrimSpace(q.Fields.Get("scope")); q.Fields.Get("kind") == "repository" {
		in.Repository = scope
	} else {
		in.Environment = scope
	}
	_, err := v.console.api.SetSecrets(v.request.Context(), in)
	return problemOf(err)
}
