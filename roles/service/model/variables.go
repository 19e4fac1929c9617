// This file defines the requests and responses for an environment's variables.

package model

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/cluster/access"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// ErrBusy means that variables cannot be changed until another rollout and its watch period have finished. The request may be retried.
var ErrBusy = &access.Fault{
	Status: http.StatusConflict, Code: "FY-SVC-019", Message: "another change of the environment is in progress",
	Hint: "nothing was changed; try again when that has ended",
}

// VariableRequest atomically changes some of an environment's variables. Each variable may appear only once in the request.
type VariableRequest struct {
	Set           map[string]string `json:"set,omitempty"`            // plain values, by name
	Secrets       map[string]string `json:"secrets,omitempty"`        // values to store as secrets and pass to the service, by name
	StoredSecrets []string          `json:"stored_secrets,omitempty"` // secrets that are stored already, to pass to the service
	Unset         []string          `json:"unset,omitempty"`
	Absent        *int              `json:"absent,omitempty"`    // how many disconnected hosts may be left out; overrides the environment's policy
	EndWatch      bool              `json:"end_watch,omitempty"` // whether to proceed although the previous rollout is still being watched
	// DiscardUnkept allows the restart even if files would be lost. Those are files in a folder that the
	// image declares as a VOLUME, but that is not one of the service's volumes.
	DiscardUnkept bool `json:"discard_unkept,omitempty"`
	// DryRun only checks the request, and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
}

// SecretNames returns the sorted names of the secrets that the request passes to the service.
func (r VariableRequest) SecretNames() []string {
	return slices.Sorted(slices.Values(slices.Concat(names(r.Secrets), r.StoredSecrets)))
}

// Names returns the sorted names of all variables that the request changes.
func (r VariableRequest) Names() []string {
	return slices.Sorted(slices.Values(slices.Concat(names(r.Set), r.SecretNames(), r.Unset)))
}

// Validate performs the checks that do not depend on the environment. Its errors quote no value.
func (r VariableRequest) Validate() error {
	all := r.Names()
	switch {
	case len(all) == 0:
		return ErrInvalid.Because("the request names no variable")
	case r.Absent != nil && *r.Absent < 0:
		return ErrInvalid.Because("the field `absent` must be 0 or more")
	}
	values := map[string]string{}
	maps.Copy(values, r.Set)
	maps.Copy(values, r.Secrets)
	for i, name := range all {
		switch {
		case !runs.ValidSecretName(name): // Do not quote the name in the error, because it may be a secret's value by mistake.
			return ErrInvalid.Because("a variable's name is not valid").Hinted("write it like LOG_LEVEL, in at most 128 letters, digits and underscores")
		case i > 0 && all[i-1] == name:
			return ErrInvalid.Because("%s is named twice", name).Hinted("name each variable once")
		case !utf8.ValidString(values[name]) || strings.ContainsRune(values[name], 0):
			return ErrInvalid.Because("the value of %s is not text", name).Hinted("store binary data in base64")
		}
	}
	return nil
}

// VariableOutcome says what a VariableRequest has done.
type VariableOutcome string

// These are the values of VariableOutcome.
const (
	VariablesRollingOut VariableOutcome = "rolling_out" // the change to the variables is stored only if its rollout goes live
	VariablesStored     VariableOutcome = "stored"      // the environment runs nothing, so its next rollout applies the change
	VariablesLive       VariableOutcome = "live"        // the live revision already has the requested variable values
	VariablesChecked    VariableOutcome = "checked"     // a dry run has found nothing to refuse
)

// VariableChange is the response to a VariableRequest.
type VariableChange struct {
	Meta
	Environment string          `json:"environment"`
	Outcome     VariableOutcome `json:"outcome"`
	Rollout     *Rollout        `json:"rollout,omitempty"`
	Warnings    []string        `json:"warnings,omitempty"`
}

// VariableSource says where a variable is defined.
type VariableSource string

// These are the values of VariableSource.
const (
	FromCommand  VariableSource = "command"  // forgeyard env var set
	FromSettings VariableSource = "settings" // the field `env` or `uses` in the environment's file
	FromService  VariableSource = "service"  // secrets in the release's service.yaml
)

// Variable describes one variable of a service.
type Variable struct {
	Name      string         `json:"name"`
	Value     string         `json:"value"` // empty for a secret
	Secret    bool           `json:"secret,omitempty"`
	Version   int64          `json:"version,omitempty"` // the newest version of a stored secret
	Source    VariableSource `json:"source"`
	Overrides VariableSource `json:"overrides,omitempty"` // where else the variable is defined; that value is overridden
	Pending   bool           `json:"pending,omitempty"`   // true if this value has not been rolled out yet
	Removed   bool           `json:"removed,omitempty"`   // the variable was deleted, but the live revision still has it
}

// VariableList lists the variables of an environment by name.
type VariableList struct {
	Meta
	Variables []Variable `json:"variables"`
}
