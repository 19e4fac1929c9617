// This file implements the `forgeyard recipe` subcommands for a single server. The recipes cover an
// application, its PostgreSQL and Redis, a copy of that setup, and CI jobs.

package cli

import (
	"cmp"
	"errors"
	"path"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recipe"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// checkedRecipe is a recipe that can validate its flags.
type checkedRecipe interface {
	recipe.Recipe
	Check() error
}

// environmentRecipe finishes setting up a recipe command that takes an environment as its argument. The command's Example must have exactly one command line.
func (a *app) environmentRecipe(c *cobra.Command, defaultDir string, build func(environment string) checkedRecipe) *cobra.Command {
	dir := c.Flags().String("dir", defaultDir, "`directory` to write")
	c.Args = shell.Args(1, 1, "ENV")
	c.RunE = func(c *cobra.Command, given []string) error {
		r := build(given[0])
		if err := r.Check(); err != nil {
			return recipeUsage(c, err)
		}
		return a.writeRecipe(c, *dir, r)
	}
	return c
}

// storeRecipe is like environmentRecipe for a data server. With --update, each flag that is not given keeps the value that the folder has.
func (a *app) storeRecipe(c *cobra.Command, defaultDir string, s *recipe.Store, build func() checkedRecipe) *cobra.Command {
	c.PreRunE = func(c *cobra.Command, given []string) error {
		if s.Environment = given[0]; !isUpdate(c) {
			return nil
		}
		if found := recipe.FolderOf(s.Environment); found != "" && !c.Flags().Changed("dir") {
			if err := c.Flags().Set("dir", found); err != nil {
				return err
			}
		}
		old, err := recipe.StoreIn(recipeDir(c), s.Environment)
		if err != nil {
			return shell.Usagef("nothing was changed", "%s", err.Error())
		}
		old.Application, old.Repository = cmp.Or(s.Application, old.Application), cmp.Or(s.Repository, old.Repository)
		if c.Flags().Changed("label") {
			old.Labels = s.Labels
		}
		if c.Flags().Changed("port") {
			old.Port = s.Port
		}
		old.External = old.External || s.External
		*s = old
		return nil
	}
	return a.environmentRecipe(c, defaultDir, func(string) checkedRecipe { return build() })
}

// recipeUsage adds the command's example to an error about its flags.
func recipeUsage(c *cobra.Command, err error) error {
	example := strings.Join(strings.Fields(strings.ReplaceAll(c.Example, "\\", "")), " ")
	return shell.Usagef("for example: "+example, "%s", err.Error())
}

// repositoryOrNone returns the value of --backups, or "" for none. A new recipe that has data must have either.
func repositoryOrNone(c *cobra.Command, value string, hasData bool) (string, error) {
	if value == "" && hasData && !isUpdate(c) {
		return "", recipeUsage(c, errors.New("--backups: name a repository, or write none for data that nothing saves"))
	}
	if strings.EqualFold(value, "none") {
		return "", nil
	}
	return value, nil
}

func recipeDir(c *cobra.Command) string { return filepath.Clean(c.Flag("dir").Value.String()) }

func (a *app) appRecipeCommand() *cobra.Command {
	var r recipe.App
	c := &cobra.Command{
		Use: "app ENV", Short: "Write the two files of an application",
		Long:    "Write service.yaml, which says how an image runs, and the environment's file, such as production.yaml, which says where.",
		Example: "  forgeyard recipe app shop/production --domain shop.example.org \\\n      --port 3000 --database db/production",
	}
	flags := c.Flags()
	flags.StringSliceVar(&r.Domains, "domain", nil, "a `name` at which it is served; repeat it or use commas")
	flags.StringVar(&r.Image, "image", "", "an `archive` beside service.yaml, or a registry's name (default: PROJECT.tar)")
	flags.IntVar(&r.Port, "port", 0, "the `port` on which the image listens (default: the exposed one, or else $PORT)")
	flags.StringVar(&r.Health, "health", "", "a `path` that answers once the application is ready")
	flags.StringVar(&r.Database, "database", "", "the `environment` that it reaches as db, with the secret DATABASE_URL")
	flags.StringVar(&r.Worker, "worker", "", "the `command` of a background process in the same image")
	flags.StringArrayVar(&r.Static, "static", nil, "a folder of the image that the proxy serves, as `PREFIX=PATH`; repeat it for more")
	flags.StringArrayVar(&r.Volumes, "volume", nil, "a folder that outlasts deployments, as `NAME=PATH`; repeat it for more")
	flags.StringVar(&r.Repository, "backups", "", "restic `repository` in an S3 bucket, for the volumes, or none")
	flags.StringSliceVar(&r.Labels, "label", []string{serverLabel}, "`labels` of its hosts")
	c.PreRunE = func(c *cobra.Command, _ []string) (err error) {
		r.Repository, err = repositoryOrNone(c, r.Repository, len(r.Volumes) > 0)
		return err
	}
	return a.environmentRecipe(c, ".", func(environment string) checkedRecipe {
		if r.Environment = environment; !flags.Changed("image") {
			r.Image = path.Dir(environment) + ".tar"
		}
		return r
	})
}

func (a *app) postgresRecipeCommand() *cobra.Command {
	var r recipe.Store
	c := &cobra.Command{
		Use: "postgres ENV", Short: "Write the files for PostgreSQL on one server, or elsewhere",
		Long: "Write the files for PostgreSQL in a container on one host, with hourly dumps into a bucket, " +
			"and a script that starts it and gives its URL to an application. Beside the folder of a fleet with " +
			"Patroni, the script creates the database there instead. With --external, the files are for " +
			"the backups, drills and restores of one database on a server that the fleet does not run.",
		Example: "  forgeyard recipe postgres db/production --app shop/production \\\n      --backups s3:https://s3.example.org/backups/db",
	}
	flags := c.Flags()
	flags.StringVar(&r.Application, "app", "", "the `environment` that gets the secret DATABASE_URL")
	flags.StringVar(&r.Repository, "backups", "", "restic `repository` in an S3 bucket, for the dumps, or none")
	flags.IntVar(&r.Port, "port", 5432, "its `port` on the host; a second database there needs another")
	flags.StringSliceVar(&r.Labels, "label", []string{serverLabel}, "`labels` of its host")
	flags.BoolVar(&r.External, "external", false, "run no server, and reach an external database through its URL")
	authority := flags.String("authority", "", "with --external, a PEM `file` of the server's certificate authority")
	container := flags.Bool("container", false, "run a server of its own, even if the fleet has Patroni")
	c.MarkFlagsMutuallyExclusive("external", "port")
	c.MarkFlagsMutuallyExclusive("external", "container")
	a.storeRecipe(c, "postgres", &r, func() checkedRecipe {
		if r.Patroni {
			return recipe.PatroniPostgres(r)
		}
		if r.External {
			return recipe.ExternalPostgres(r)
		}
		return recipe.Postgres(r)
	})
	write := c.RunE
	c.RunE = func(c *cobra.Command, given []string) (err error) {
		if r.Repository, err = repositoryOrNone(c, r.Repository, !r.External); err != nil {
			return err
		}
		if wantsServer := *container || flags.Changed("port"); !isUpdate(c) && !r.External && !wantsServer {
			r.Patroni = a.hasPatroni()
		}
		if flags.Changed("authority") && !r.External {
			return recipeUsage(c, errors.New("--authority applies only to an external database; add --external"))
		}
		if flags.Changed("authority") {
			if r.Authority, err = recipe.ReadAuthority(*authority); err != nil {
				return recipeUsage(c, err)
			}
		}
		return write(c, given)
	}
	return c
}

func (a *app) redisRecipeCommand() *cobra.Command {
	var r recipe.Store
	c := &cobra.Command{
		Use: "redis ENV", Short: "Write the files for Redis on one server",
		Long: "Write the files for Redis in a container on one host, with a password and an append-only file, " +
			"and a script that starts it and passes its URL to an application.",
		Example: "  forgeyard recipe redis redis/production --app shop/production \\\n" +
			"      --backups s3:https://s3.example.org/backups/redis",
	}
	flags := c.Flags()
	flags.StringVar(&r.Application, "app", "", "the `environment` that gets the secret REDIS_URL")
	flags.StringVar(&r.Repository, "backups", "", "restic `repository` in an S3 bucket, for its data, or none")
	flags.IntVar(&r.Port, "port", 6379, "its `port` on the host; a second Redis there needs another")
	flags.StringSliceVar(&r.Labels, "label", []string{serverLabel}, "`labels` of its host")
	write := a.storeRecipe(c, "redis", &r, func() checkedRecipe { return recipe.Redis(r) }).RunE
	c.RunE = func(c *cobra.Command, given []string) (err error) {
		if r.Repository, err = repositoryOrNone(c, r.Repository, true); err != nil {
			return err
		}
		return write(c, given)
	}
	return c
}

func (a *app) stagingRecipeCommand() *cobra.Command {
	var in recipe.StagingRequest
	var dir string
	c := &cobra.Command{
		Use: "staging ENV", Short: "Write the files for a private copy of an application", Args: shell.Args(1, 1, "ENV"),
		Long: "Write the files for a copy of an application and of the environments that it uses, with their own ports and passwords, " +
			"and a script that fills them from the originals' backups. Visitors need a password, and no worker or scheduled task runs. " +
			"The files of the used environments are found beside the application's file, or up to two folders down.",
		Example: "  forgeyard recipe staging shop/staging --from production.yaml \\\n      --domain staging.example.org",
		RunE: func(c *cobra.Command, given []string) (err error) {
			if in.Environment = given[0]; !c.Flags().Changed("dir") {
				dir = path.Base(in.Environment)
			}
			if isUpdate(c) {
				if in, err = in.CompleteFrom(dir); err != nil {
					return shell.Usagef("nothing was changed", "%s", err.Error())
				}
			}
			r, err := recipe.NewStaging(in)
			if err != nil {
				return recipeUsage(c, err)
			}
			return a.writeRecipe(c, dir, r)
		},
	}
	flags := c.Flags()
	flags.StringArrayVar(&in.From, "from", nil, "the application's `file`; repeat it for the file of a used environment that lies elsewhere")
	flags.StringVar(&in.Domain, "domain", "", "the `name` at which the copy is served (default: only a port on 127.0.0.1)")
	flags.StringSliceVar(&in.Shared, "share", nil, "`names` of the secrets for which the copy gets production's values")
	flags.StringSliceVar(&in.Labels, "label", nil, "`labels` of the copies' hosts (default: those of each original)")
	flags.StringVar(&dir, "dir", "", "`directory` to write (default: the second part of ENV)")
	return c
}

func (a *app) ciRecipeCommand(system recipe.CISystem, title, defaultBranch string) *cobra.Command {
	r := recipe.CI{System: system}
	c := &cobra.Command{
		Use: string(system) + " ENV", Short: "Write a job of " + title + " that ships each push",
		Long: "Write a job of " + title + " that waits for the repository's tests, builds its Dockerfile, " +
			"downloads the CLI from the fleet, and runs forgeyard ship.",
		Example: "  forgeyard recipe " + string(system) + " shop/production --console server.example.org",
	}
	flags := c.Flags()
	flags.StringVar(&r.Console, "console", "", "the console's public `name`, with which the job needs only its token")
	flags.StringSliceVar(&r.Servers, "server", nil, "without that, the `name` of a daemon's machine; repeat it or use commas")
	flags.StringVar(&r.Branch, "branch", defaultBranch, "deploy this `branch`, if it is not the repository's default")
	flags.StringVar(&r.Settings, "settings", "", "also apply the environment's `file` from the repository")
	flags.BoolVar(&r.Previews, "previews", false, "write the jobs that give each pull request a preview instead")
	flags.StringVar((*string)(&r.Architecture), "arch", string(recipe.AMD64), "the server's `processor`: amd64 or arm64")
	return a.environmentRecipe(c, ".", func(environment string) checkedRecipe {
		if system == recipe.GitLab {
			// The error is ignored: without an existing pipeline file, the generated job uses one of GitLab's default stages.
			r.Pipeline, _ = textfile.Read(recipe.GitLabFile)
		}
		folder, _ := a.ChooseFolder("") // The error is ignored: if no fleet folder can be chosen, the recipe shows the default folder as an example.
		r.Environment, r.Authority = environment, render.Path(filepath.Join(folder, "pki", "api-ca.crt"))
		return r
	})
}
