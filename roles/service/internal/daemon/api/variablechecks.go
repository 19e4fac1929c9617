// This file decides whether a change of variables is allowed, and whether it may begin now.

package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// maxSecretBytes is MaxValue of roles/secret/model, which this role may not import.
const maxSecretBytes = 64 << 10

// checkMayChangeVariables requires permission to create releases, manage the environment or use `env exec`. Permission to deploy
// existing releases is not enough, because a variable such as NODE_OPTIONS can run arbitrary code with the service's secrets.
func (p place) checkMayChangeVariables(who access.Caller) error {
	project := p.Settings.Project()
	if who.MayOn(access.ReleaseCreate, access.Project(project)) || who.MayOn(access.EnvManage, p.Name) || who.MayOn(access.EnvExec, p.Name) {
		return nil
	}
	return access.ErrDenied.Because("a variable can be used to run code in the service, so changing one also needs the permission %s:%s, "+
		"or else %s or %s for %s",
		access.ReleaseCreate, project, access.EnvManage, access.EnvExec, p.Name)
}

// checkSecretVariables checks the secrets that a request passes to the service.
func (p place) checkSecretVariables(who access.Caller, in model.VariableRequest) error {
	permitted := who.MayOn(access.SecretManage, "env/"+p.Name) || who.MayOn(access.SecretManage, "env/"+p.Settings.Project())
	for _, name := range in.SecretNames() {
		switch value, isNew := in.Secrets[name]; {
		case !permitted:
			return access.ErrDenied.Because("a secret variable also needs the permission %s:env/%s", access.SecretManage, p.Name)
		case p.Settings.Backup != nil && slices.Contains(p.Settings.Backup.Secrets, name):
			return model.ErrInvalid.Because("%s belongs to the backup of %s, and must not reach the service", name, p.Name).
				Hinted("choose another name, or rename the backup's secret to BACKUP_%s", model.ResticVariable(name))
		case isNew && p.Settings.Access != nil && p.Settings.Access.PasswordSecret == name:
			return model.ErrInvalid.Because("the secret %s holds the password of the site", name).
				Hinted("choose another name, or change the password with: forgeyard secret set %s --env %s", name, p.Name)
		case isNew && value == "":
			return model.ErrInvalid.Because("the value of %s is empty", name).Hinted("check the command that should have produced the value")
		case len(value) > maxSecretBytes:
			return model.ErrInvalid.Because("the value of %s has more than %d bytes", name, maxSecretBytes).
				Hinted("keep the value in an encrypted file, and store only the encryption key as a secret")
		}
	}
	return nil
}

// keepsFromService reports whether the named secret belongs to the backup or to the access rule. The service does not
// get such a secret, so it may have a plain variable of the same name, such as AWS_REGION.
func (p place) keepsFromService(secret string) bool {
	backup, rule := p.Settings.Backup, p.Settings.Access
	ofBackup := backup != nil && slices.Contains(backup.Secrets, secret)
	ofAccess := rule != nil && rule.PasswordSecret == secret
	return ofBackup || ofAccess
}

// checkVariables validates a requested change against the environment's existing variables, and returns any warnings.
func (p place) checkVariables(in model.VariableRequest) (warnings []string, err error) {
	existing := map[string]model.Variable{}
	for _, v := range p.variables(nil) {
		existing[v.Name] = v
	}
	for _, name := range slices.Sorted(maps.Keys(in.Set)) {
		if existing[name].Secret {
			return nil, model.ErrInvalid.Because("%s is a secret, and a plain value would be visible to everybody who may read %s", name, p.Name).
				Hinted("run: forgeyard env var set %s --secret %s", p.Name, name)
		}
	}
	files := map[model.VariableSource]string{model.FromSettings: "the environment's file", model.FromService: "service.yaml"}
	for _, name := range in.Unset {
		_, stored := p.Variables[name]
		switch v, exists := existing[name]; {
		case !exists:
			warnings = append(warnings, fmt.Sprintf("%s has no variable %s", p.Name, name))
		case !stored && v.Source != model.FromCommand:
			return nil, model.ErrInvalid.Because("the variable %s comes from %s, so it cannot be unset with this command", name, files[v.Source]).
				Hinted("remove it there, and then apply the change: use `ship` for service.yaml, or `env set` and `env deploy` for the settings")
		case files[v.Overrides] != "":
			warnings = append(warnings, fmt.Sprintf("%s still defines %s", files[v.Overrides], name))
		}
	}
	// A request that only unsets variables needs no further checks, so that a variable can be removed even if newer settings forbid it.
	if len(in.Unset) == len(in.Names()) {
		return warnings, nil
	}
	return warnings, p.checkVariablesFit(in)
}

// checkVariablesFit validates the variables that the service would have after a request. It applies
// the same rules as for service.yaml and environment files.
func (p place) checkVariablesFit(in model.VariableRequest) error {
	files := model.Revision{Env: p.Settings.Env}
	if p.Served != nil {
		files.Service = p.Served.Overlay.Remove(p.Served.Revision).Service
	}
	next, _ := p.Variables.With(in).Over(files)
	if n := len(next.Service.Secrets); n > runs.MaxSecrets {
		return model.ErrInvalid.Because("the service would have %d secrets; the limit is %d", n, runs.MaxSecrets).
			Hinted("set those that are not confidential as plain variables")
	}
	settings := p.Settings
	settings.Env = next.Env
	for _, name := range in.SecretNames() {
		settings.Env[name] = ""
	}
	if p.Deleted { // The environment has no settings, so use a placeholder for the host label that validation requires.
		settings.Hosts = []string{"any"}
	}
	if err := settings.Validate(); err != nil {
		return model.ErrInvalid.Because("%v", err).Hinted("nothing was changed; see: forgeyard env var list %s", p.Name)
	}
	return nil
}

// refuseBusy refuses to change variables while a rollout is in progress or in its watch period. The change
// would cut the watch short. If the change then failed, it would roll back to a revision that never passed
// its watch. The watch after a plain restart is ignored, because a restart introduces no new revision.
func (p place) refuseBusy(endWatch bool) error {
	if open := p.Open(); len(open) > 0 {
		return model.ErrBusy.Because("the %s requested by %s is still in progress",
			strings.TrimSpace(string(open[0].Action)+" "+open[0].Revision.Version), open[0].RequestedBy)
	}
	live := p.Live
	if !p.Serves() || live.Progress.Prior == "" || live.Irreversible {
		return nil
	}
	watched := p.Now.Sub(*live.FinishedAt).Abs() < live.Policy.WatchTime()
	for _, h := range p.Hosts {
		r := p.Reports[h.Name]
		if !h.Present || !p.Member(h) || r.Decision != live.ID || slices.Contains(live.Progress.Absent, h.Name) {
			continue
		}
		if r.Rejected != "" {
			return model.ErrBusy.Because("the last rollout has failed on %s, and is being rolled back", h.Name)
		}
		watched = watched || r.Watching
	}
	if watched && !endWatch && (live.Action != model.Restart || live.VariableChange != nil) {
		return model.ErrBusy.Because("the last rollout is still in its watch period of %s; --end-watch ends the period early", live.Policy.WatchTime())
	}
	return nil
}
