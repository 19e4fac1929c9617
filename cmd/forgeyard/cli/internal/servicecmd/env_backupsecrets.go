// This file implements forgeyard env backup --secrets.

package servicecmd

import (
	"cmp"
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// storeBackupSecrets reads an environment's backup secrets from a .env file and stores them. Each may be
// listed under the secret's name or under restic's variable name. Once a backup exists, the stored repository
// password is never overwritten, because it may be the only copy of the password that decrypts the backup.
func (a *app) storeBackupSecrets(ctx context.Context, name, file string, read VariablesReader) error {
	variables, err := read(ctx, a.App, file)
	if err != nil {
		return err
	}
	e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name)
	if err != nil {
		return err
	}
	if e.Settings.Backup == nil {
		return shell.Usagef("add backup to its file; see: forgeyard env set --help", "no backup is set up for %s", name)
	}
	request := secret.SetRequest{Scope: secret.Scope{Environment: name}, Values: map[string]string{}}
	hasSnapshot := e.Data != nil && e.Data.Backup != nil && e.Data.Backup.Last != nil
	for _, wanted := range e.Settings.Backup.Secrets {
		if hasSnapshot && model.ResticVariable(wanted) == "RESTIC_PASSWORD" && !a.lacksSecret(ctx, name, wanted) {
			if variables[wanted]+variables["RESTIC_PASSWORD"] != "" {
				a.Note("%s has backups, so it keeps its stored password, and ignores the one in the file; "+
					"to change the password, see: forgeyard explain FY-SECRET-007", name)
			}
			continue
		}
		if request.Values[wanted] = cmp.Or(variables[wanted], variables[model.ResticVariable(wanted)]); request.Values[wanted] == "" {
			return shell.Usagef("add it to the file; nothing was stored", "the file of --secrets has no value for %s", model.ResticVariable(wanted))
		}
	}
	if len(request.Values) == 0 {
		return nil
	}
	_, err = shell.Call1(ctx, a.App, (*client.Client).SetBackupSecrets, request)
	return err
}

// lacksSecret reports whether an environment is known to have no stored secret of a name, as after a renaming.
// An empty list proves nothing, because it omits the secrets that the caller may not see.
func (a *app) lacksSecret(ctx context.Context, environment, name string) bool {
	list, err := shell.Call1(ctx, a.App, (*client.Client).Secrets, secret.Scope{Environment: environment})
	return err == nil && len(list.Secrets) > 0 &&
		!slices.ContainsFunc(list.Secrets, func(s secret.Secret) bool { return s.Name == name })
}
