// This file lists and changes the variables of an environment. The value is typed on the confirmation page itself, so no
// page ever contains a secret's value.

package console

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// variablesPart is the part of an environment's page that lists its variables.
type variablesPart struct {
	Variables                      []variableRow
	MaySetVariables, MaySetSecrets bool
}

type variableRow struct {
	model.Variable
	State, From string
}

// Own reports whether the variable was set by a command, so that it can be removed without editing a file.
func (r variableRow) Own() bool { return r.Source == model.FromCommand && !r.Removed }

// mayRunCode reports whether the caller may run code in an environment, as a variable can.
func mayRunCode(who access.Caller, e model.Environment) bool {
	return who.MayOn(access.ReleaseCreate, access.Project(e.Settings.Project())) ||
		who.MayOn(access.EnvManage, e.Name) || who.MayOn(access.EnvExec, e.Name)
}

func (v *visit) variables(e model.Environment) (part variablesPart) {
	part.MaySetVariables = v.may(access.EnvDeploy, e.Name) && (mayRunCode(v.caller(), e) ||
		v.may(access.ReleaseCreate, access.Project(e.Settings.Project())))
	scope := secret.Scope{Environment: e.Name}
	part.MaySetSecrets = v.may(access.SecretManage, secretOwner(v.caller(), access.SecretManage, scope))
	sources := map[model.VariableSource]string{model.FromCommand: "set directly", model.FromSettings: "settings", model.FromService: "service.yaml"}
	for _, variable := range readAllowed(v, with(v.console.api.Variables, e.Name)).Variables {
		row := variableRow{Variable: variable, State: "live", From: sources[variable.Source]}
		if variable.Overrides != "" {
			row.From += ", over " + sources[variable.Overrides]
		}
		if variable.Removed {
			row.State, row.From = "leaving", "until the next deployment"
		} else if variable.Pending || len(hostsBehind(e)) > 0 {
			row.State = "pending"
		}
		part.Variables = append(part.Variables, row)
	}
	return part
}

// hostsBehind returns the names of the hosts that have not confirmed the live revision.
func hostsBehind(e model.Environment) (names []string) {
	for _, h := range e.Hosts {
		if !h.Current {
			names = append(names, h.Name)
		}
	}
	return names
}

// unkeptLoss describes the files outside persistent volumes that would be lost if the containers were replaced. It returns "" if the hosts report none.
func unkeptLoss(e model.Environment) string {
	if i := slices.IndexFunc(e.Hosts, func(h model.HostStatus) bool { return h.Unkept != "" }); i >= 0 {
		return model.UnkeptLoss(e.Name, e.Hosts[i].Unkept)
	}
	return ""
}

// variableInput has the fields in which the user types a variable.
type variableInput struct {
	Name, Value string // Value is empty for a secret.
	Secret      bool
	Named       bool // whether the name is given, so that only the value is typed
}

// variableEdit holds the variables that a form concerns. Each is the zero value if it does not exist.
type variableEdit struct {
	edited model.Variable // the one for which the form was opened
	other  model.Variable // the one that has the typed name, if that is another
}

func (v *visit) variableEdit(f form, typedName string) (edit variableEdit, err error) {
	list, err := v.console.api.Variables(v.request.Context(), f.Get("environment"))
	for _, variable := range list.Variables {
		switch {
		case variable.Removed:
		case variable.Name == f.Get("variable"):
			edit.edited = variable
		case variable.Name == typedName:
			edit.other = variable
		}
	}
	return edit, err
}

// digest identifies the variables' present values, so that a form replaces only what its visitor has seen.
func (e variableEdit) digest() string {
	e.edited.Pending, e.other.Pending = false, false
	return fmt.Sprintf("%x", digestOf(fmt.Sprintf("%#v", e)))
}

// hasReached reports whether the variables are as a request wants them, as after the same form was sent to another
// daemon. Sending the request then overwrites nothing.
func (e variableEdit) hasReached(in model.VariableRequest) bool {
	for name, value := range in.Set {
		has := func(v model.Variable) bool { return v.Name == name && !v.Secret && v.Value == value }
		if !has(e.edited) && !has(e.other) {
			return false
		}
	}
	return len(in.Secrets) == 0 && (len(in.Unset) == 0 || e.edited.Source != model.FromCommand)
}

// renames reports whether storing a value under a name also removes the edited variable.
func (e variableEdit) renames(name string) bool {
	return e.edited.Name != name && e.edited.Source == model.FromCommand
}

func (q *question) askAboutVariables(v *visit) (variableEdit, error) {
	e, err := q.askAboutEnvironment(v)
	q.Back = tabPath(q.Get("environment"), variablesTab)
	if err != nil {
		return variableEdit{}, err
	}
	if !mayRunCode(v.caller(), e) {
		q.need(v, access.ReleaseCreate, access.Project(e.Settings.Project()))
	}
	edit, err := v.variableEdit(q.form, q.typed.text("name"))
	q.Set(expectField, edit.digest())
	for _, present := range []model.Variable{edit.edited, edit.other} {
		if present.Secret {
			q.say("%s is a secret now.", present.Name)
		} else if present.Name != "" {
			q.say("%s is %q now.", present.Name, clip(present.Value, 300))
		}
	}
	if !serves(e) {
		q.say("The environment runs nothing, so the change is stored for its next deployment.")
		return edit, err
	}
	q.say("%s restarts with the change on %s. If that fails, the previous value stays.",
		v.versionName(e.Name, e.Live.Version), count(len(e.Hosts), "host"))
	q.askAboutRestart(e)
	return edit, err
}

// askAboutRestart adds a checkbox for each risk of a variable's restart that the CLI has a flag for. Some risks become
// known only when the API refuses the request.
func (q *question) askAboutRestart(e model.Environment) {
	q.askAboutUnkept(e)
	if unkeptLoss(e) != "" && len(q.Choices) == 0 { // A variable needs the tick even if no file has changed.
		q.demand("discard", discardLabel)
	}
	rolling := e.Latest != nil && !e.Latest.State.Final()
	watched := slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return h.Watching })
	if watched || q.refusal.Code == model.ErrBusy.Code && !rolling || q.typed.Has("end-watch") {
		q.offer("end-watch", "Do not wait for the watch of the last rollout, as with --end-watch. "+
			"That rollout is then never rolled back automatically")
	}
	q.askToLeaveOut(absentHosts(e), e.Settings.Rollout.Absent)
}

func askSetVariable(v *visit, q *question) error {
	edit, err := q.askAboutVariables(v)
	name := q.Get("environment")
	q.Title, q.Variable = "Set a variable of "+name, &variableInput{Name: q.Get("variable"), Value: edit.edited.Value}
	if q.typed.Has("name") {
		q.Variable = &variableInput{Name: q.typed.text("name"), Value: q.typed.value()}
	}
	if q.Has("secret") || edit.edited.Secret || edit.other.Secret {
		q.Set("secret", "yes")
		q.Title, q.Variable.Value, q.Variable.Secret = "Set a secret variable of "+name, "", true
		q.need(v, access.SecretManage, secretOwner(v.caller(), access.SecretManage, secret.Scope{Environment: name}))
	}
	if edit.edited.Source == model.FromCommand {
		q.say("Another name renames it.")
	}
	return err
}

func setVariable(v *visit, f form) (result, error) {
	name := f.text("name")
	edit, err := v.variableEdit(f, name)
	if err != nil {
		return result{}, err
	}
	var in model.VariableRequest
	if values := map[string]string{name: f.value()}; f.Has("secret") {
		in.Secrets = values
	} else {
		in.Set = values
	}
	if edit.renames(name) {
		in.Unset = []string{edit.edited.Name}
	}
	return v.changeVariables(f, edit, in)
}

func askUnsetVariable(v *visit, q *question) error {
	edit, err := q.askAboutVariables(v)
	q.Title = fmt.Sprintf("Remove the variable %s from %s?", q.Get("variable"), q.Get("environment"))
	if edit.edited.Secret {
		q.say("Its value stays under Stored secrets, where it can be deleted.")
	}
	return err
}

func unsetVariable(v *visit, f form) (result, error) {
	edit, err := v.variableEdit(f, "")
	if err != nil {
		return result{}, err
	}
	return v.changeVariables(f, edit, model.VariableRequest{Unset: []string{f.Get("variable")}})
}

// changeVariables sends a change. It leads to the restart's page, after a message if there is a warning or no restart.
func (v *visit) changeVariables(f form, edit variableEdit, in model.VariableRequest) (result, error) {
	if f.Get(expectField) != edit.digest() && !edit.hasReached(in) {
		refusal := errMoved.Because("%s has changed since the page was shown", f.Get("variable"))
		if edit.other.Name != "" {
			refusal = errMoved.Because("a variable named %s exists already", edit.other.Name)
		}
		return result{}, refusal.Hinted("nothing was changed; read its present value below before you confirm again")
	}
	in.DiscardUnkept, in.EndWatch, in.Absent = f.Has("discard"), f.Has("end-watch"), f.absent()
	name := f.Get("environment")
	change, err := v.console.api.ChangeVariables(v.request.Context(), f.key(), name, in)
	done := result{Next: tabPath(name, variablesTab), Warnings: change.Warnings}
	switch change.Outcome {
	case model.VariablesRollingOut:
		done.Next = rolloutPath(*change.Rollout)
		if len(done.Warnings) > 0 {
			done.Text = "The restart is requested. The change is stored only if it goes live."
		}
	case model.VariablesStored:
		done.Text = "The change is stored. The environment runs nothing, so its next deployment applies it."
	case model.VariablesLive:
		done.Text = "The live revision has this value already, so nothing was restarted."
		if behind := hostsBehind(readWith(v, v.console.api.Environment, name)); len(behind) > 0 {
			done.Warnings = append(done.Warnings,
				"These hosts have not confirmed that revision: "+strings.Join(behind, ", "))
		}
	}
	return done, err
}
