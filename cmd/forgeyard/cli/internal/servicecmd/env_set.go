// This file implements forgeyard env set and env settings.

package servicecmd

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/envsettings"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

const environmentExample = `  name: shop/production
  hosts: [env=production, role=web]  # a host must carry all these labels
  domains: [shop.example.org]        # for an HTTP service, with HTTPS
  listen: ":8080"                    # or a port of its own, or both
  access: {password_secret: SITE_PW} # only visitors with that password
  env: {LOG_LEVEL: info}
  follow: shop/stable                # deploy what this channel publishes
  rollout: {canary: 1, soak: 2m}     # the default is all at once
  routes: {/api: api/production}     # passes that path of its domains on
  uses: {db: db/production}          # sets DB_HOST and DB_PORT
  backup:                            # of its volumes, with restic
    repository: s3:https://s3.example.org/backups/shop
    keep: {daily: 30}
    secrets: [BACKUP_RESTIC_PASSWORD, BACKUP_AWS_ACCESS_KEY_ID,
      BACKUP_AWS_SECRET_ACCESS_KEY]`

// allProtections lists the fields that protect an environment, for a command's help.
func allProtections() string { return envsettings.Protections(servicefile.Protections()).String() }

// settingsSetter holds the flags of `forgeyard env set`.
type settingsSetter struct {
	*app
	yes    bool
	absent uint
}

func (a *app) envSetCommand() *cobra.Command {
	s := settingsSetter{app: a}
	c := &cobra.Command{
		Use: "set FILE", Short: "Create an environment, or change its settings", Args: shell.Args(1, 1, "FILE"), Example: environmentExample,
		Long: "Replace an environment's settings by those of a YAML file, or of standard input with -. " +
			"A running service gets them with its next deployment, and its domains, routes, access rule and " +
			"backup at once. The command waits until every host has confirmed a route, an access rule or their " +
			"removal.\n\n" +
			"It keeps each protection (" + allProtections() + ") that the file omits, and each route. " +
			"The value none removes one, as in access: none or routes: {/api: none}.",
		RunE: func(c *cobra.Command, given []string) error {
			file, err := a.readSettings(given[0])
			if err != nil {
				return err
			}
			return s.set(c.Context(), file)
		},
	}
	c.Flags().Bool("keep-protections", true, "keep the protections that the file omits; this is always done")
	c.Flags().BoolVarP(&s.yes, "yes", "y", false, "do not ask")
	return AbsentFlag(c, &s.absent)
}

func (s *settingsSetter) set(ctx context.Context, file servicefile.EnvironmentFile) error {
	before, readErr := shell.Call1(ctx, s.App, (*client.Client).Environment, file.Settings.Name)
	isHidden, isDamaged := refusedAs(readErr, access.ErrDenied), refusedAs(readErr, model.ErrState)
	if readErr != nil && !isHidden && !isDamaged && !refusedAs(readErr, model.ErrNoEnvironment) {
		return readErr
	}
	store := envsettings.Store{API: s.App, Out: s.output()}
	omitted, removed := envsettings.MissingProtections(file, before)
	if len(omitted) > 0 {
		if _, err := envsettings.WithProtections(file.Settings, before.Settings, omitted); err != nil {
			return err
		}
		store.NoteKept(omitted)
	}
	for _, p := range removed {
		s.Note("warning: this removes %s from %s, so %s", p.Field, file.Settings.Name, p.Loss)
	}
	if warning := envsettings.OldPasswordWarning(before, file.Settings.Access); warning != "" {
		if err := s.Confirm(ctx, s.yes, warning, "Is the backup's password still right?"); err != nil {
			return err
		}
	}
	replacesKept := envsettings.HostsKeepAccess(before) && envsettings.StatesAccess(file)
	change := model.SettingsChange{Settings: file.Settings, Remove: removed.Fields(), ReplaceAccess: replacesKept}
	var e model.Environment
	var err error
	switch {
	case isHidden, isDamaged:
		change.Remove = file.Removes
		e, err = store.ChangeUnread(ctx, change)
	default:
		e, err = store.Change(ctx, before, change)
	}
	if err != nil {
		return err
	}
	if envsettings.StatesAccess(file) || before.Settings.Access != nil || replacesKept {
		if e, err = s.awaitEnforced(ctx, e, s.absent); err != nil {
			return err
		}
	}
	if len(e.Settings.Routes)+len(before.Settings.Routes)+len(file.Settings.Routes) > 0 {
		if e, err = s.awaitRoutes(ctx, e, s.absent); err != nil {
			return err
		}
	}
	return s.Print(environmentOutcome(e, "the settings of "+e.Name+" are stored"))
}

// readSettings reads an environment's file, or standard input for "-".
func (a *app) readSettings(file string) (servicefile.EnvironmentFile, error) {
	in := a.IO.In
	if file != "-" {
		f, err := os.Open(userinput.Path(file))
		if err != nil {
			return servicefile.EnvironmentFile{}, shell.Usagef("for the file's fields, see: forgeyard env set --help",
				"the environment's file cannot be read: %s", err.Error())
		}
		defer f.Close()
		in = f
	}
	settings, err := servicefile.ReadEnvironmentFile(file, in)
	if err == nil {
		err = readScripts(&settings.Settings, file)
	}
	if err != nil {
		return settings, shell.Usagef("nothing was changed; for the file's fields, see: forgeyard env set --help", "%s", err.Error())
	}
	return settings, nil
}

func (a *app) envSettingsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "settings ENV", Short: "Print an environment's settings as a file for env set", Args: shell.Args(1, 1, "ENV"),
		Example: "  forgeyard env settings shop/production > production.yaml",
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			e, err := shell.Call1(c.Context(), a.App, (*client.Client).Environment, name)
			if err != nil {
				return err
			}
			a.output().WarnOfKeptRules(e)
			if a.Structured() || a.Format == shell.FormatName {
				return a.Print(shell.Result{Doc: e.Settings, Names: []string{"environment/" + name}})
			}
			return shell.WriteYAML(a.IO.Out, e.Settings)
		}),
	}
}
