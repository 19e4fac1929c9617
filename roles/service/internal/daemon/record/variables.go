// This file defines the variables of `env var`, and how they override those of service.yaml and the environment's file.

package record

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Variable is a plain value, or a reference to the secret of the same name.
type Variable struct {
	Value  string `json:"value,omitempty"`
	Secret bool   `json:"secret,omitempty"`
}

// Variables holds variables by name. Its methods return copies.
type Variables map[string]Variable

// With returns a copy of v with the request's changes applied. The result is never nil.
func (v Variables) With(in model.VariableRequest) Variables {
	next := Variables{}
	maps.Copy(next, v)
	for name, value := range in.Set {
		next[name] = Variable{Value: value}
	}
	for _, name := range in.SecretNames() {
		next[name] = Variable{Secret: true}
	}
	for _, name := range in.Unset {
		delete(next, name)
	}
	return next
}

// Patched returns a copy of v with the differences between "from" and "to" applied. The result is never nil.
func (v Variables) Patched(from, to Variables) Variables {
	next := Variables{}
	maps.Copy(next, v)
	for name := range from {
		if _, stays := to[name]; !stays {
			delete(next, name)
		}
	}
	for name, value := range to {
		if old, had := from[name]; !had || old != value {
			next[name] = value
		}
	}
	return next
}

// Overlay holds the variables of a revision that were set with `env var`, and the underlying definitions from the configuration
// files. It is stored inside the revision's JSON, so restarts, rollbacks and restores carry it along. It is never sent to hosts.
type Overlay struct {
	Variables   Variables         `json:"variables,omitempty"`
	FileEnv     map[string]string `json:"file_env,omitempty"`
	FileSecrets []string          `json:"file_secrets,omitempty"`
}

// Over returns r with the variables in v applied on top. The revision r must contain only the settings from service.yaml and the environment's file.
func (v Variables) Over(r model.Revision) (model.Revision, Overlay) {
	if len(v) == 0 {
		return r, Overlay{}
	}
	overlay := Overlay{Variables: v, FileEnv: r.Env, FileSecrets: r.Service.Secrets}
	env, secrets := map[string]string{}, slices.Clone(r.Service.Secrets)
	maps.Copy(env, r.Env)
	for _, name := range slices.Sorted(maps.Keys(v)) {
		if !v[name].Secret {
			env[name] = v[name].Value
			secrets = slices.DeleteFunc(secrets, func(secret string) bool { return secret == name })
			continue
		}
		delete(env, name)
		if !slices.Contains(secrets, name) {
			secrets = append(secrets, name)
		}
	}
	r.Env, r.Service.Secrets = env, secrets
	return r.Seal(), overlay
}

// Remove undoes Variables.Over. It returns revision r with its original variables and secrets, without those set by `forgeyard env var`.
func (o Overlay) Remove(r model.Revision) model.Revision {
	if len(o.Variables) == 0 {
		return r
	}
	r.Env, r.Service.Secrets = o.FileEnv, o.FileSecrets
	return r.Seal()
}

// RemovedSecretsAdvice returns advice for variables that refer to a deleted secret, or "" if there are none. A rollback
// can bring such a variable back. Only variables set with `env var`, and not also declared in a file, are checked.
func (o Overlay) RemovedSecretsAdvice(environment string, stored model.StoredSecrets) string {
	var removed []string
	for _, name := range slices.Sorted(maps.Keys(o.Variables)) {
		if o.Variables[name].Secret && stored.Versions[name] == 0 && !slices.Contains(o.FileSecrets, name) {
			removed = append(removed, name)
		}
	}
	if len(removed) == 0 {
		return ""
	}
	return fmt.Sprintf("env var set still passes the removed secret %s; if the service no longer needs that, run: forgeyard env var unset %s %s",
		strings.Join(removed, ", "), environment, strings.Join(removed, " "))
}

// HiddenSecrets returns the secrets of service.yaml in whose place the service gets a plain value of `env var`.
func (o Overlay) HiddenSecrets() []string {
	var hidden []string
	for _, name := range o.FileSecrets {
		if v, isSet := o.Variables[name]; isSet && !v.Secret {
			hidden = append(hidden, name)
		}
	}
	return hidden
}

// HiddenSecretsAdvice says how a service gets the named secrets in place of the plain values that hide them.
func HiddenSecretsAdvice(environment string, names []string) string {
	return fmt.Sprintf("to pass the stored values instead: forgeyard env var set %s --stored-secret %s; "+
		"to store a new value: forgeyard env var set %[1]s --secret %[3]s",
		environment, strings.Join(names, ","), names[0])
}

// CheckHiddenSecrets refuses a new revision in which a plain value would hide a secret of its service.yaml. The value
// is often a leftover from development, such as the URL of SQLite, and would send the data to the wrong database.
//
// Revisions that 0.11.0 has stored may hide one. A secret that is hidden already is no obstacle, so that these
// environments can still be deployed.
func (e *Environment) CheckHiddenSecrets(next Overlay) *access.Fault {
	hidden := next.HiddenSecrets()
	if e.Served != nil {
		already := e.Served.Overlay.HiddenSecrets()
		hidden = slices.DeleteFunc(hidden, func(name string) bool { return slices.Contains(already, name) })
	}
	if len(hidden) == 0 {
		return nil
	}
	return model.ErrState.
		Because("service.yaml lists %s under secrets, but the service would get a plain value of env var instead",
			strings.Join(hidden, ", ")).
		Hinted("%s", HiddenSecretsAdvice(e.Name, hidden))
}

// VariablesPending reports whether the next rollout would change the environment's variables. e.Live must not be nil.
func (e *Environment) VariablesPending() bool {
	next, _ := e.Variables.Over(model.Revision{Env: e.Settings.Env})
	return !maps.Equal(next.Env, e.Live.Revision.Env) || !maps.Equal(e.Variables, e.Live.Overlay.Variables)
}

// VariableChange describes a change to an environment's variables, which is applied by a restart.
type VariableChange struct {
	Names     []string         `json:"names"`
	Base      string           `json:"base"`   // the rollout that was live when the change was requested
	Before    Variables        `json:"before"` // the environment's variables when the change was requested
	After     Variables        `json:"after"`
	Versions  map[string]int64 `json:"versions,omitempty"` // the versions of all stored secrets that the new instance gets
	Proposals []vault.Proposal `json:"proposals,omitempty"`
}

// VariableUpdate replaces the stored variables of an environment, and accepts or discards the secret values that were proposed with the change.
type VariableUpdate struct {
	Variables        Variables
	Accept, Withdraw []vault.Proposal
	By               string
}

// Queue adds the update to a transaction.
func (u VariableUpdate) Queue(b *pgx.Batch, environment string) {
	scope := vault.Scope{Kind: vault.Environment, Name: environment}
	for _, p := range u.Accept {
		p.QueueAccept(b, scope, u.By)
	}
	for _, p := range u.Withdraw {
		p.QueueWithdraw(b, scope, u.By)
	}
	b.Queue(`INSERT INTO forge.variables VALUES ($1, $2) ON CONFLICT (environment) DO UPDATE SET variables = $2`, environment, u.Variables)
}
