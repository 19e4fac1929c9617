// This file protects the secrets of an environment's backup. They share their names with secrets that applications often have,
// such as AWS_ACCESS_KEY_ID, and whoever changes them can stop the backups.

package secret

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/secret/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// replaceBackupKeys is the query parameter with which a caller says that it means the backup's secrets.
const replaceBackupKeys = "replace_backup_keys"

// backupKeys describes those of some secrets that an environment's backup uses.
type backupKeys struct {
	Names []string
	// Working lists the names that have a value, once the present repository has received a backup.
	Working []string
}

const backupKeysSQL = `
SELECT coalesce(array_agg(n.name ORDER BY n.name), '{}'),
       coalesce(array_agg(n.name ORDER BY n.name) FILTER (
         WHERE NOT s.removed AND e.last_backup ? 'taken' AND e.last_backup->'repository' = e.settings->'backup'->'repository'), '{}')
  FROM forge.environments e CROSS JOIN unnest($3::text[]) n(name)
  LEFT JOIN forge.secrets s ON (s.kind, s.scope, s.name) = ($1, $2, n.name)
 WHERE $1 = 'environment' AND e.name = $2 AND NOT e.deleted AND e.settings->'backup'->'secrets' ? n.name`

func (s *Secrets) backupKeysAmong(ctx context.Context, scope vault.Scope, names []string) (backupKeys, error) {
	var rows []backupKeys
	if err := s.host.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &rows, backupKeysSQL, scope.Kind, scope.Name, names) }); err != nil {
		return backupKeys{}, err
	}
	return rows[0], nil
}

// checkMayChange demands the permission that changes the backup itself.
func (k backupKeys) checkMayChange(ctx context.Context, environment string) error {
	if len(k.Names) == 0 || access.CallerOf(ctx).MayOn(access.EnvManage, environment) {
		return nil
	}
	return access.ErrDenied.Because("the backup of %s uses %s, and changing that needs the permission %s; nothing was changed",
		environment, strings.Join(k.Names, ", "), access.EnvManage).
		Hinted("leave those names out. If the application needs them for itself, ask an admin to give the backup's secrets the prefix BACKUP_")
}

// checkRemovalOrRevert refuses a caller who may not change the backup.
func (s *Secrets) checkRemovalOrRevert(ctx context.Context, scope vault.Scope, names []string) error {
	keys, err := s.backupKeysAmong(ctx, scope, names)
	if err != nil {
		return err
	}
	return keys.checkMayChange(ctx, scope.Name)
}

// checkNewValues also refuses to replace a working key, unless the caller means the backup. Storing the same value again is no change.
func (s *Secrets) checkNewValues(ctx context.Context, scope vault.Scope, values map[string]string, names []string, meant bool) error {
	keys, err := s.backupKeysAmong(ctx, scope, names)
	if err != nil || len(keys.Names) == 0 {
		return err
	}
	// No application has such a name, so whoever sets one, and nothing but the backup's keys, means the backup.
	isOnlyForBackups := func(name string) bool {
		return strings.HasPrefix(name, "RESTIC_") || strings.HasPrefix(name, "BACKUP_")
	}
	isForBackup := len(keys.Names) == len(names) && slices.ContainsFunc(names, isOnlyForBackups)
	write, err := s.Vault.Prepare(ctx, scope, values, "")
	if err != nil {
		return err
	}
	isUnchanged := func(name string) bool { return !slices.Contains(write.Changed, name) }
	keys.Names, keys.Working = slices.DeleteFunc(keys.Names, isUnchanged), slices.DeleteFunc(keys.Working, isUnchanged)
	if err := keys.checkMayChange(ctx, scope.Name); err != nil {
		return err
	}
	if meant || len(keys.Working) == 0 {
		return nil
	}
	isPassword := func(name string) bool { return service.ResticVariable(name) == "RESTIC_PASSWORD" }
	if i := slices.IndexFunc(keys.Working, isPassword); i >= 0 {
		return model.ErrBackupKey.
			Because("%s opens the backups of %s, which would fail with another value; nothing was stored",
				keys.Working[i], scope.Name).
			Hinted("first give the repository the new password with restic key add, and then add --backup-keys")
	}
	if isForBackup {
		return nil
	}
	return model.ErrBackupKey.
		Because("the backup of %s uses %s, and would fail with other values; nothing was stored",
			scope.Name, strings.Join(keys.Working, ", ")).
		Hinted("to give the backup new keys, add --backup-keys. If they are the application's, leave them out, " +
			"or first give the backup's secrets the prefix BACKUP_ in the environment's file")
}
