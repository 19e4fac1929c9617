// This file is the recipe for a database elsewhere, and installs it.

package recipe

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// ExternalPostgres describes one database of a server that the fleet does not run.
type ExternalPostgres Store

// Check returns an error that names the first invalid flag or field.
func (p ExternalPostgres) Check() error {
	if p.Repository == "" {
		return errors.New("--backups: an external database needs a repository, because backups are all that it adds")
	}
	return Store(p).check("postgres-external", p)
}

// Files implements Recipe.
func (p ExternalPostgres) Files(fs.FS) ([]File, error) { return render("postgres-external", p) }

// Next implements Recipe.
func (p ExternalPostgres) Next(dir string) []Step {
	return []Step{{
		"Give it the URL of the database's owner, and start the backups; " +
			"backup.env has RESTIC_PASSWORD and the bucket's keys",
		[]string{dir + "/install.sh backup.env"},
	}}
}

// ReadAuthority returns the certificates in a file, without the text that providers put around them.
func ReadAuthority(file string) (string, error) {
	content, err := textfile.Read(userinput.Path(file))
	if err != nil {
		return "", fmt.Errorf("--authority: %w", err)
	}
	var certificates []byte
	for block, rest := pem.Decode(userinput.Text(content)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			certificates = append(certificates, pem.EncodeToMemory(block)...)
		}
	}
	if certificates == nil {
		return "", fmt.Errorf("--authority: %s has no certificate in PEM", file)
	}
	return strings.TrimSpace(string(certificates)), nil
}

// needsURL reports whether an installation takes a URL. One that no backup has proved yet may be replaced.
func (p installFacts) needsURL() bool {
	return !slices.Contains(p.serverSecrets, p.External.URLSecret) || lastBackup(p.server) == nil
}

// readURL takes the URL from the file of the backup's secrets, or asks for it.
func (f Fleet) readURL(ctx context.Context, p installFacts) (url string, err error) {
	name := p.External.URLSecret
	if url = p.keys[name]; url == "" {
		if url, err = f.CLI.ReadSecret(ctx, name); err != nil {
			return "", err
		}
	}
	url = pgurl.Unwrap(url)
	if url == "" && slices.Contains(p.serverSecrets, name) {
		return "", nil
	}
	if _, err := pgurl.Parse(url); err != nil {
		return "", errFiles.Because("the URL for %s cannot be used: %v; nothing was changed", p.Name, err).
			Hinted("repeat the command, and type it, or add %s to the file of the backup's secrets", name)
	}
	return url, nil
}

// externalSteps gives the application the database only after a backup has shown that the URL works.
func (i *installer) externalSteps() (steps operation.Steps) {
	steps.AddIf(i.createsDatabase(), "create-database", i.Name, i.createDatabase)
	steps.AddIf(i.url != "", "store-url", i.Name, func(ctx context.Context) error {
		return i.storeSecrets(ctx, i.Name, map[string]string{i.External.URLSecret: i.url})
	})
	steps.Add("ship", i.Name, func(ctx context.Context) error {
		i.Progress("%s: getting its image", i.Name)
		return i.CLI.Run(ctx, "ship", i.Name, "--service", i.serviceFile, "--commit", "none")
	})
	steps.AddIf(i.url != "" && i.server.Live != nil, "restart", i.Name, func(ctx context.Context) error {
		return i.CLI.Run(ctx, "env", "restart", i.Name, "--wait")
	})
	steps.Add("back-up", i.Name, i.backUp)
	steps.AddIf(i.url != "" && !i.hasURL(), "store-url", i.Application, func(ctx context.Context) error {
		i.report.tell(fmt.Sprintf("The URL is now also the secret %s of %s", i.kind.variable, i.Application))
		return i.storeSecrets(ctx, i.Application, map[string]string{i.kind.variable: i.url})
	})
	steps.Add("edit-file", i.Application, i.editApplicationFile)
	steps.Add("add-use", i.Application, i.addUse)
	steps.Add("backup-first", i.Application, i.adoptBackupFirst)
	steps.Add("drill", i.Name, func(ctx context.Context) error {
		i.Progress("%s: rehearsing a restore", i.Name)
		return i.CLI.Run(ctx, "env", "backup", i.Name, "--drill")
	})
	steps.Add("report", i.Name, func(ctx context.Context) error {
		e, err := i.ops().Read(ctx, i.Name)
		if err != nil || lastBackup(e) == nil {
			return err
		}
		i.report.Version = e.Live.Version
		i.report.Result = fmt.Sprintf("%s has restored its snapshot %s in a drill.", i.Name, lastBackup(e).Summary())
		return nil
	})
	return steps
}

// oldDumpTask is the entry of backup_first for the task that recipe patroni wrote up to Forgeyard 0.11.0.
const oldDumpTask = "dumps/production:dump"

// adoptBackupFirst makes a migration wait for this database's backup instead of the old task.
func (i *installer) adoptBackupFirst(ctx context.Context) error {
	e, err := i.ops().Read(ctx, i.Application)
	if err != nil {
		return err
	}
	var entries []string
	if first := e.Settings.Rollout.BackupFirst; first != nil {
		entries = slices.Clone(*first)
	}
	old := slices.Index(entries, oldDumpTask)
	switch {
	case len(entries) == 0, slices.Contains(entries, i.Name): // The default covers it, or the backups are off.
		return nil
	case old < 0 || len(i.Uses) == 0:
		i.report.tell(fmt.Sprintf("To be able to undo a migration, name %s under rollout.backup_first in the file "+
			"of %s, and apply it with ship --settings", i.Name, i.Application))
		return nil
	}
	files := FindNeighbours(".", filepath.Join(i.Dir, "..")).named(i.Application)
	if len(files) != 1 || !files[0].replaceBackupFirst(oldDumpTask, i.Name) {
		i.report.tell(fmt.Sprintf("Replace %s by %s in the file of %s", oldDumpTask, i.Name, i.Application))
	}
	entries[old] = i.Name
	e.Settings.Rollout.BackupFirst = &entries
	_, err = envops.Ask(ctx, func(ctx context.Context) (model.Environment, error) {
		return i.API.ChangeEnvironment(ctx, model.SettingsChange{Settings: e.Settings, Expect: &e.SettingsDigest})
	})
	i.report.tell("Migrations now wait for "+i.Name+". Unless the old task dumps further databases that you need, "+
		"stop it; env exec still reads its dumps", "forgeyard env stop dumps/production")
	return err
}
