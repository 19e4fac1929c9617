// This file lists, sets and removes stored secrets, on the secrets page and on an environment's page.

package console

import (
	"fmt"
	"maps"
	"net/url"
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
	}{readWith(v, v.console.api.Secrets, model.Scope{}).Secrets, v.maySomewhere(access.SecretManage)}
}

// secretRow describes one of an environment's secrets by its name, and whether its service or its backup uses it.
type secretRow struct{ Name, State string }

// secretRows merges the secrets that the live revision refers to with the stored ones, if the visitor may read those.
func (v *visit) secretRows(e service.Environment) (rows []secretRow) {
	var stored []model.Secret
	scope := model.Scope{Environment: e.Name}
	if v.may(access.SecretRead, secretOwner(v.caller(), access.SecretRead, scope)) {
		stored = readWith(v, v.console.api.Secrets, scope).Secrets
	}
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

const secretsPage = "/console/secrets"

func secretScope(f form) model.Scope {
	if f.Get("kind") == "repository" {
		return model.Scope{Repository: f.text("scope")}
	}
	return model.Scope{Environment: f.text("scope")}
}

// ownerName returns words such as "environment shop/production".
func ownerName(s model.Scope) string { return strings.Replace(s.String(), "/", " ", 1) }

// askAboutSecret returns the stored secret that the question names, or the zero value. known is false if the visitor
// may not list the secrets.
func (q *question) askAboutSecret(v *visit) (present model.Secret, known bool, err error) {
	scope, name := secretScope(q.form), q.text("name")
	q.need(v, access.SecretManage, secretOwner(v.caller(), access.SecretManage, scope))
	if err := model.CheckName(name); err != nil {
		return present, false, err
	}
	if !v.may(access.SecretRead, secretOwner(v.caller(), access.SecretRead, scope)) {
		return present, false, nil
	}
	list, err := v.console.api.Secrets(v.request.Context(), scope)
	if i := slices.IndexFunc(list.Secrets, func(s model.Secret) bool { return s.Name == name }); i >= 0 {
		present = list.Secrets[i]
		q.say("It has version %d now, which %s has set at %s.",
			present.Version, access.Person(present.SetBy), present.SetAt.UTC().Format("2006-01-02 15:04 UTC"))
	}
	if len(present.UsedBy) > 0 {
		q.say("It is used by %s.", strings.Join(present.UsedBy, ", "))
	}
	return present, true, err
}

// askSetSecret has the field for the value, so that no address and no page ever contains it.
func askSetSecret(v *visit, q *question) error {
	scope := secretScope(q.form)
	typed := url.Values{"kind": {q.Get("kind")}, "scope": {q.Get("scope")}, "name": {q.Get("name")}}
	q.Back = secretsPage + "?" + typed.Encode() + "#set-secret"
	present, known, err := q.askAboutSecret(v)
	if err == nil {
		err = v.requireOwner(scope)
	}
	if known {
		q.Set(expectField, fmt.Sprint(present.Version))
	}
	q.Title = fmt.Sprintf("Store the secret %s for the %s?", q.text("name"), ownerName(scope))
	q.Variable = &variableInput{Secret: true, Named: true}
	refused := q.refusal.Code == model.ErrBackupKey.Code
	if refused {
		q.refusal.Hint = "if the repository of the backups accepts the new value, tick the box below"
	}
	if refused || slices.Contains(present.UsedBy, model.UsedByBackup) {
		q.offer("backup-keys", "Replace it for the backup, whose repository accepts the new value already")
	}
	return err
}

// requireOwner returns an error if the visitor can see that a repository or an environment does not exist. That spares
// them typing a value which the daemon would refuse.
func (v *visit) requireOwner(scope model.Scope) (err error) {
	if scope.Repository != "" {
		_, err = v.console.api.Repository(v.request.Context(), scope.Repository)
	} else {
		_, err = v.console.api.Environment(v.request.Context(), scope.Environment)
	}
	if isMissing(err) {
		return err
	}
	return nil
}

func setSecret(v *visit, f form) (result, error) {
	name := f.text("name")
	in := model.SetRequest{Scope: secretScope(f), Values: map[string]string{name: f.value()}, ScopeMustExist: true}
	if f.Has(expectField) {
		in.Expect = map[string]int64{name: int64(number(f.Get(expectField)))}
	}
	set := v.console.api.SetSecrets
	if f.Has("backup-keys") {
		set = v.console.api.SetBackupSecrets
	}
	change, err := set(v.request.Context(), in)
	done := result{Next: secretsPage, Text: name + " is stored.", Warnings: change.Warnings}
	for _, s := range change.Secrets {
		done.Text = fmt.Sprintf("%s is stored as version %d.", name, s.Version)
		switch {
		case s.Waits:
			done.Text += " The service keeps the old value until it is restarted."
			done.Next = pagePath("environments", s.Environment)
		case slices.Contains(s.UsedBy, model.UsedByAccess): // That page names the hosts that have not confirmed it.
			done.Next = pagePath("environments", s.Environment)
		case len(s.UsedBy) == 0:
			done.Text += " Nothing uses it yet."
		}
	}
	return done, err
}

func askRemoveSecret(v *visit, q *question) error {
	q.Back, q.Dangerous = secretsPage, true
	owner := ownerName(secretScope(q.form))
	q.Title = fmt.Sprintf("Delete the secret %s of the %s?", q.text("name"), owner)
	present, known, err := q.askAboutSecret(v)
	if len(present.UsedBy) > 0 {
		q.warn("What uses it keeps the value while it runs, but fails without it afterwards.")
	}
	if err == nil && known && present.Name == "" {
		return access.ErrNotFound.Because("the %s has no secret %s", owner, q.text("name")).Hinted("go back")
	}
	return err
}

func removeSecret(v *visit, f form) (result, error) {
	in := model.RemoveRequest{Scope: secretScope(f), Names: []string{f.text("name")}}
	change, err := v.console.api.RemoveSecrets(v.request.Context(), in)
	if isMissing(err) { // It is gone, as the visitor has asked.
		err = nil
	}
	return result{Next: secretsPage, Text: f.text("name") + " is deleted.", Warnings: change.Warnings}, err
}
