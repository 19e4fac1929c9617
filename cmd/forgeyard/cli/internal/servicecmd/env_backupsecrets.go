// This file implements forgeyard env backup --secrets.

package servicecmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// keysRefused is part of the reason of a backup task whose storage has refused the keys.
const keysRefused = "refuses the credentials"

// withBackupSecrets stores the secrets of a file, and then runs a task with them. Only a host can try the keys, and
// it gets only stored ones. So if the storage refuses them, those that they have replaced are brought back.
func (a *app) withBackupSecrets(ctx context.Context, name, file string, read VariablesReader, task func() error) error {
	replaced, err := a.storeBackupSecrets(ctx, name, file, read)
	if err != nil {
		return err
	}
	if err = task(); err == nil {
		return nil
	}
	if len(replaced) == 0 || !strings.Contains(err.Error(), keysRefused) {
		a.Note("the backup keeps the secrets of the file; if one is wrong, correct it and repeat the command")
		return err
	}
	for _, key := range replaced {
		request := secret.RevertRequest{Scope: secret.Scope{Environment: name}, Name: key}
		if _, failure := shell.Call1(ctx, a.App, (*client.Client).RevertSecret, request); failure != nil {
			a.Note("%s keeps the refused value (%v); backups fail until you repeat this with the right keys",
				key, failure)
			return err
		}
	}
	a.Note("the keys of the file were refused, so the backup keeps its earlier ones; " +
		"correct the file, and repeat the command")
	return err
}

// storeBackupSecrets reads an environment's backup secrets from a .env file and stores them. Each may be
// listed under the secret's name or under restic's variable name. Once a backup exists, the stored repository
// password is never overwritten, because it may be the only copy of the password that decrypts the backup.
// If a backup exists, it returns the names of the secrets whose values it has replaced.
func (a *app) storeBackupSecrets(ctx context.Context, name, file string, read VariablesReader) ([]string, error) {
	variables, err := read(ctx, a.App, file)
	if err != nil {
		return nil, err
	}
	e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name)
	if err != nil {
		return nil, err
	}
	if e.Settings.Backup == nil {
		return nil, shell.Usagef("add backup to its file; see: forgeyard env set --help",
			"no backup is set up for %s", name)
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
			return nil, shell.Usagef("add it to the file; nothing was stored",
				"the file of --secrets has no value for %s", model.ResticVariable(wanted))
		}
	}
	if len(request.Values) == 0 {
		return nil, nil
	}
	change, err := shell.Call1(ctx, a.App, (*client.Client).SetBackupSecrets, request)
	if err != nil || !hasSnapshot {
		return nil, err
	}
	var replaced []string
	for _, s := range change.Secrets {
		if s.Version > 1 && !slices.Contains(change.Unchanged, s.Name) {
			replaced = append(replaced, s.Name)
		}
	}
	return replaced, nil
}

// lacksSecret reports whether an environment is known to have no stored secret of a name, as after a renaming.
// An empty list proves nothing, because it omits the secrets that the caller may not see.
func (a *app) lacksSecret(ctx context.Context, environment, name string) bool {
	list, err := shell.Call1(ctx, a.App, (*client.Client).Secrets, secret.Scope{Environment: environment})
	return err == nil && len(list.Secrets) > 0 &&
		!slices.ContainsFunc(list.Secrets, func(s secret.Secret) bool { return s.Name == name })
}
