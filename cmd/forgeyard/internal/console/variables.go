// This file lists and changes the variables of an environment. The value is typed on the confirmation page itself, so no
// page ever contains a secret's value.

package console

import (
	"cmp"
	"crypto/sha256"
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

func (v *visit) variables(e model.Environment) (part variablesPart) {
	me, project := access.CallerOf(v.request.Context()), e.Settings.Project()
	mayRunCode := me.MayOn(access.ReleaseCreate, access.Project(project)) || me.MayOn(access.EnvManage, e.Name) || me.MayOn(access.EnvExec, e.Name)
	part.MaySetVariables = mayRunCode && me.MayOn(access.EnvDeploy, e.Name)
	part.MaySetSecrets = me.MayOn(access.SecretManage, "env/"+e.Name) || me.MayOn(access.SecretManage, "env/"+project)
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
}

// variableForm holds the state of one console request to set or remove an environment's variable.
type variableForm struct {
	*question
	environment model.Environment
	present     model.Variable // the existing variable with this name, or zero if there is none
	typed       variableInput  // what the user typed; it may contain a secret's value, so it is never shown
	remove      bool
	discard     bool
	endWatch    bool
	leaveOut    bool
}

func changeVariable(remove bool) action {
	return func(v *visit, q *question, confirmed bool) *access.Problem {
		f := readVariableForm(q, remove)
		ctx, name := v.request.Context(), q.Fields.Get("environment")
		q.Back, q.Once = tabPath(name, variablesTab), true
		list, err := v.console.api.Variables(ctx, name)
		if err == nil {
			f.environment, err = v.console.api.Environment(ctx, name)
		}
		if err != nil {
			return problemOf(err)
		}
		if i := slices.IndexFunc(list.Variables, func(v model.Variable) bool { return v.Name == f.typed.Name && !v.Removed }); i >= 0 {
			f.present = list.Variables[i]
		}
		basis := fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q %t %q", f.present.Value, f.present.Secret, f.present.Source)))
		var refusal *access.Problem
		switch {
		case !confirmed:
			f.typed.Value = f.present.Value
		case q.Fields.Get("expect") != basis:
			refusal = problemOf(errMoved.Because("the value of %s has changed since the page was shown", f.typed.Name).
				Hinted("nothing was changed; look at its present value below, and confirm again if you still want the change"))
		default:
			change, err := v.console.api.ChangeVariables(ctx, q.key(), name, f.request())
			if refusal = problemOf(err); refusal == nil {
				f.report(change)
				return nil
			}
		}
		q.Fields.Set("expect", basis)
		f.ask(refusal)
		return refusal
	}
}

// readVariableForm returns the values that the user entered in the form. It deletes them from
// q.Fields, because the confirmation page repeats everything in q.Fields as hidden inputs.
func readVariableForm(q *question, remove bool) variableForm {
	take := func(field string) string {
		defer q.Fields.Del(field)
		return q.Fields.Get(field)
	}
	f := variableForm{question: q, remove: remove, discard: take("discard") != "", endWatch: take("end-watch") != "", leaveOut: take("leave-out") != ""}
	value := strings.ReplaceAll(take("value"), "\r\n", "\n") // Browsers send line breaks as CRLF.
	f.typed = variableInput{Name: strings.TrimSpace(q.Fields.Get("name")), Value: secret.Entered(value), Secret: q.Fields.Get("secret") != ""}
	if !remove {
		q.Fields.Del("name")
	}
	return f
}

func (f variableForm) request() model.VariableRequest {
	in := model.VariableRequest{DiscardUnkept: f.discard, EndWatch: f.endWatch}
	switch values := map[string]string{f.typed.Name: f.typed.Value}; {
	case f.remove:
		in.Unset = []string{f.typed.Name}
	case f.typed.Secret:
		in.Secrets = values
	default:
		in.Set = values
	}
	if f.leaveOut {
		in.Absent = new(number(f.Fields.Get("absent")))
	}
	return in
}

// ask fills in the confirmation page. If the API rejected the previous submission, refusal is its error; otherwise it is nil.
func (f variableForm) ask(refusal *access.Problem) {
	e := f.environment
	f.AskAgain = true
	switch {
	case f.remove:
		f.Title = fmt.Sprintf("Remove the variable %s from %s?", f.typed.Name, e.Name)
	case f.typed.Secret || f.present.Secret:
		f.Fields.Set("secret", "yes")
		f.Title, f.Variable = "Set a secret variable of "+e.Name, &variableInput{Name: f.typed.Name, Secret: true}
	default:
		f.Title, f.Variable = "Set a variable of "+e.Name, &f.typed
	}
	if f.present.Secret {
		f.Lines = append(f.Lines, f.present.Name+" is a secret now.")
	} else if f.present.Name != "" {
		f.Lines = append(f.Lines, fmt.Sprintf("%s is %q now.", f.present.Name, clip(f.present.Value, 300)))
	}
	if !serves(e) {
		f.Lines = append(f.Lines, "The environment runs nothing, so the change is stored for its next deployment.")
		return
	}
	f.Lines = append(f.Lines, fmt.Sprintf("%s restarts with the change on %s. If that fails, the previous value stays.",
		e.Live.Version, count(len(e.Hosts), "host")))
	if refusal != nil && refusal.Code == model.ErrUnkept.Code {
		refusal.Hint = "nothing was changed; save the files, and then tick the box below"
	}
	f.offerChoices(cmp.Or(refusal, &access.Problem{}).Code)
}

// offerChoices adds a checkbox to the form for each risk that the user must accept, as a CLI user would with a flag. Some
// risks become known only when the API rejects the request, so "refused" holds the error code of the last rejection.
func (f variableForm) offerChoices(refused string) {
	e := f.environment
	// Skip the warning about files that would be lost if the API has just refused the change with ErrUnkept. That error already says the same.
	if refused != model.ErrUnkept.Code {
		f.warnOfUnkept(e)
	}
	if unkeptLoss(e) != "" || refused == model.ErrUnkept.Code || f.discard {
		f.Choices = append(f.Choices, discardChoice(f.discard))
	}
	rolling := e.Latest != nil && !e.Latest.State.Final()
	watched := slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return h.Watching })
	if watched || refused == model.ErrBusy.Code && !rolling || f.endWatch {
		f.Choices = append(f.Choices, choice{
			Name: "end-watch", Checked: f.endWatch,
			Label: "Do not wait for the watch of the last rollout, as with --end-watch. That rollout is then never rolled back automatically",
		})
	}
	if absent := absentHosts(e); len(absent) > e.Settings.Rollout.Absent {
		f.Fields.Set("absent", fmt.Sprint(len(absent)))
		f.Choices = append(f.Choices, choice{
			Name: "leave-out", Label: "Leave out the absent hosts, which catch up when they return: " + strings.Join(absent, ", "), Required: true,
		})
	}
}

// report decides what the user sees after changing a variable. Normally it redirects to the page of
// the resulting rollout. If there is a warning, or no rollout, it shows a result message instead.
func (f variableForm) report(change model.VariableChange) {
	f.Warning = change.Warnings
	switch change.Outcome {
	case model.VariablesRollingOut:
		f.Next = pagePath("environments", f.environment.Name) + "?rollout=" + change.Rollout.ID + "#rollout"
		if len(f.Warning) > 0 {
			f.Result = "The restart is requested. The change is stored only if it goes live."
		}
	case model.VariablesStored:
		f.Result = "The change is stored. The environment runs nothing, so its next deployment applies it."
	case model.VariablesLive:
		f.Result = "The live revision has this value already, so nothing was restarted."
		if behind := hostsBehind(f.environment); len(behind) > 0 {
			f.Warning = append(f.Warning, "These hosts have not confirmed that revision: "+strings.Join(behind, ", "))
		}
	}
}
