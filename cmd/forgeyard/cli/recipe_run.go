// This file implements the `forgeyard recipe` subcommands that carry out what a recipe's folder describes.

package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/secretcmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/servicecmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recipe"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) recipeInstallCommand() *cobra.Command {
	var in recipe.Installation
	c := &cobra.Command{
		Use: "install [FILE]", Short: "Start or update the PostgreSQL or Redis of a recipe's folder", Args: shell.Args(0, 1, "[FILE]"),
		Long: "Start the server that a folder describes, give its URL to an application, and take its first backup. FILE has the backup's secrets. " +
			"Repeating the command applies changed files and the image's security updates, after a backup. The folder's install.sh runs this command.",
		Example: "  forgeyard recipe install --dir postgres --app shop/production backup.env",
		RunE: func(c *cobra.Command, given []string) error {
			if in.Dir == "" || model.CheckName(in.Application) != nil {
				return recipeUsage(c, errors.New("name the recipe's folder with --dir, and the application with --app"))
			}
			if in.KeysFile = shell.First(given); in.KeysFile == "-" {
				return recipeUsage(c, errors.New("the backup's secrets must come from a file"))
			}
			return a.operate(c.Context(), func(f recipe.Fleet) (recipe.Report, error) { return recipe.Install(c.Context(), f, in) })
		},
	}
	c.Flags().StringVar(&in.Dir, "dir", "", "the recipe's `directory`")
	c.Flags().StringVar(&in.Application, "app", "", "the `environment` that gets the server's URL")
	c.Flags().BoolVar(&in.Patroni, "patroni", false, "create the database in the fleet's Patroni, unless it has a URL")
	c.Flags().BoolVar(&in.SkipBackup, "skip-backup", false, "replace a running server without backing it up first")
	c.Flags().BoolVar(&in.ReplaceURL, "replace-url", false,
		"let the first installation replace a DATABASE_URL or REDIS_URL that the application has")
	return c
}

func (a *app) recipePasswordCommand() *cobra.Command {
	var in recipe.PasswordChange
	var yes bool
	c := &cobra.Command{
		Use: "password ENV", Short: "Give PostgreSQL or Redis, and its applications, a new password", Args: shell.Args(1, 1, "ENV"),
		Long: "Generate a password, give it to the server, put it into the URL of each environment that has the server under uses, and restart them. " +
			"To choose the password, first write it into secrets/password.new in the recipe's folder. Repeat an interrupted command to finish it.",
		Example: "  forgeyard recipe password db/production",
		RunE: func(c *cobra.Command, given []string) error {
			in.Environment = given[0]
			in.Confirm = func(ctx context.Context, effect string) error {
				return a.Confirm(ctx, yes, effect, "Change the password?")
			}
			return a.operate(c.Context(), func(f recipe.Fleet) (recipe.Report, error) { return recipe.ChangePassword(c.Context(), f, in) })
		},
	}
	c.Flags().StringVar(&in.Dir, "dir", "", "the recipe's `directory` (default: the one below the working directory that describes ENV)")
	c.Flags().BoolVar(&in.ReplaceURL, "replace-url", false, "replace the whole URL of an application in which it cannot be read, as without sh")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return c
}

// onCopy finishes setting up a command that acts on the folder of a staging copy.
func (a *app) onCopy(c *cobra.Command, do func(ctx context.Context, f recipe.Fleet, dir, environment string) (recipe.Report, error)) *cobra.Command {
	dir := c.Flags().String("dir", "", "the recipe's `directory` (default: the second part of ENV)")
	c.Args = shell.Args(1, 1, "ENV")
	c.RunE = func(c *cobra.Command, given []string) error {
		if err := model.CheckName(given[0]); err != nil {
			return err
		}
		if !c.Flags().Changed("dir") {
			*dir = path.Base(given[0])
		}
		return a.operate(c.Context(), func(f recipe.Fleet) (recipe.Report, error) { return do(c.Context(), f, *dir, given[0]) })
	}
	return c
}

func (a *app) recipeRefillCommand() *cobra.Command {
	var in recipe.Refilling
	c := &cobra.Command{
		Use: "refill ENV", Short: "Create a staging copy, or give it production's version and data",
		Long: "Give each copy in a folder the version that its original runs, and the original's newest backup. " +
			"Its earlier data is erased. " +
			"Only environments with copy_of are changed. The folder's refill.sh runs this command.",
		Example: "  forgeyard recipe refill shop/staging",
	}
	c.Flags().BoolVar(&in.WithRedis, "with-redis", false, "also copy Redis, with production's waiting jobs, instead of emptying the copy's")
	c.Flags().StringSliceVar(&in.Shared, "share", nil, "`names` of the secrets for which the copy gets production's values")
	c.Flags().StringVar(&in.OriginalDomain, "original-domain", "", "refuse a fleet in which the original does not have this `domain`")
	return a.onCopy(c, func(ctx context.Context, f recipe.Fleet, dir, environment string) (recipe.Report, error) {
		in.Dir, in.Environment = dir, environment
		return recipe.Refill(ctx, f, in)
	})
}

func (a *app) recipeRemoveCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "remove ENV", Short: "Stop and delete a staging copy, with its secrets",
		Long: "Stop and delete each copy in a folder, with its secrets and its volumes. " +
			"Without that folder, it takes ENV and the copies that were made for it alone. " +
			"Only environments with copy_of are changed. The folder's remove.sh runs this command.",
		Example: "  forgeyard recipe remove shop/staging",
	}
	return a.onCopy(c, func(ctx context.Context, f recipe.Fleet, dir, environment string) (recipe.Report, error) {
		if c.Flags().Changed("dir") && dir == "" {
			return recipe.Report{}, recipeUsage(c, errors.New("--dir is empty"))
		}
		if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) && !c.Flags().Changed("dir") {
			dir = ""
		}
		return recipe.Remove(ctx, f, dir, environment)
	})
}

type recipeReport struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	recipe.Report
}

// operate runs an operation of a recipe, and prints its report.
func (a *app) operate(ctx context.Context, run func(recipe.Fleet) (recipe.Report, error)) error {
	// The operation waits out an outage, so first make sure that a daemon answers at all.
	if _, err := shell.Call(ctx, a.App, (*client.Client).Environments); err != nil {
		return err
	}
	api, err := a.Client(ctx)
	if err != nil {
		return err
	}
	f := recipe.Fleet{API: api, CLI: subcommands{a}, Say: a.Note, Progress: func(string, ...any) {}}
	f.CreateDatabase = a.createInPatroni
	if a.IO.OutTTY && !a.Structured() {
		f.Progress = a.Note
	}
	report, err := run(f)
	if err != nil {
		return err
	}
	doc := recipeReport{APIVersion: shell.APIVersion, Kind: "RecipeReport", Report: report}
	return a.Print(shell.Result{Doc: doc, Names: []string{"environment/" + report.Environment}, Draw: func(p *shell.Painter) {
		for _, step := range report.Next {
			drawStep(p, step)
		}
		p.Prose("%s", report.Result)
	}})
}

// subcommands implements recipe.Commands. It runs each command in this process, with the connection of the present one.
type subcommands struct{ *app }

// output runs a command with these streams, and returns what it has printed as JSON.
func (s subcommands) output(ctx context.Context, streams shell.IO, args ...string) ([]byte, error) {
	var out bytes.Buffer
	outer, format := s.IO, s.Format
	defer func() { s.IO, s.Format = outer, format }()
	streams.Out, streams.Interrupts = &out, nil
	s.IO, s.Format = streams, "json"
	root := &cobra.Command{Use: "forgeyard", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(servicecmd.ShipCommand(s.App), servicecmd.EnvCommand(s.App, secretcmd.ReadVariables, secretcmd.ReadValue))
	root.SetArgs(args)
	err := root.ExecuteContext(ctx)
	return out.Bytes(), err
}

func (s subcommands) Run(ctx context.Context, args ...string) error {
	out, err := s.output(ctx, s.IO, args...)
	var task model.Command
	if err == nil && json.Unmarshal(out, &task) == nil && task.Task != "" {
		for _, warning := range task.Warnings() {
			s.Note("warning: %s", warning)
		}
	}
	var failed model.Rollout
	if err != nil && json.Unmarshal(out, &failed) == nil && failed.Receipt != nil {
		for _, line := range failed.Receipt.Log {
			fmt.Fprintln(s.IO.Err, "  "+shell.Clean(line))
		}
	}
	return err
}

func (s subcommands) Release(ctx context.Context, environment, serviceFile string) (string, error) {
	var created release.Release
	out, err := s.output(ctx, s.IO, "ship", environment, "--service", serviceFile, "--commit", "none", "--no-deploy")
	if err == nil {
		err = json.Unmarshal(out, &created)
	}
	return created.Version, err
}

func (s subcommands) Exec(ctx context.Context, environment, input string, argv ...string) (string, error) {
	return s.execWithin(ctx, "10m", environment, input, argv)
}

func (s subcommands) execWithin(ctx context.Context, limit, environment, input string, argv []string) (string, error) {
	var complaints strings.Builder
	streams, args := s.IO, []string{"env", "exec", environment, "--limit", limit}
	streams.In, streams.InTTY, streams.Err = strings.NewReader(input), false, &complaints
	if input != "" {
		args = append(args, "-i")
	}
	out, err := s.output(ctx, streams, append(append(args, "--"), argv...)...)
	if status, exited := errors.AsType[shell.Verdict](err); exited {
		return "", exitError{argv[0], status.Code, strings.TrimSpace(complaints.String())}
	}
	return string(out), err
}

// exitError is the failure of a program that has run in an environment.
type exitError struct {
	program   string
	code      int
	complaint string
}

func (e exitError) Error() string {
	return fmt.Sprintf("%s has exited with %d: %s", e.program, e.code, e.complaint)
}

func (s subcommands) ReadVariables(ctx context.Context, file string) (map[string]string, error) {
	return secretcmd.ReadVariables(ctx, s.App, file)
}

func (s subcommands) ReadSecret(ctx context.Context, name string) (string, error) {
	return secretcmd.ReadValue(ctx, s.App, name)
}
