// This file is the command forgeyard recipe, which writes commented files for common set-ups.

package cli

import (
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recipe"
)

type recipeDocument struct {
	APIVersion string           `json:"apiVersion"`
	Kind       string           `json:"kind"`
	Files      []recipe.Outcome `json:"files"`
	Next       []recipe.Step    `json:"next"`
}

func (a *app) recipeCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "recipe", Short: "Write commented files for a common set-up, and carry them out",
		Long: "A recipe writes commented files with your names and addresses, and prints the next commands. Writing them contacts no machine. " +
			"The files then belong to you: repeating a recipe creates only the files that are missing, and --update never replaces one that you have edited. " +
			"Passwords and keys go into the folder secrets, which Git ignores.",
	})
	writers := []*cobra.Command{
		a.appRecipeCommand(), a.postgresRecipeCommand(), a.redisRecipeCommand(), a.stagingRecipeCommand(),
		a.ciRecipeCommand(recipe.GitHub, "GitHub Actions", "main"), a.ciRecipeCommand(recipe.GitLab, "GitLab CI", ""),
		a.copyDatabaseRecipeCommand(),
	}
	for _, w := range writers {
		w.Flags().Bool("update", false, "replace the files of an older release that you have not edited, and show the differences of the others")
	}
	shell.Add(c, "Write files:", writers...)
	shell.Add(c, "Carry them out:", a.recipeInstallCommand(), a.recipePasswordCommand(), a.recipeRefillCommand(), a.recipeRemoveCommand())
	return c
}

func (a *app) copyDatabaseRecipeCommand() *cobra.Command {
	var dir string
	c := &cobra.Command{
		Use: "copy-database", Short: "Write a script that copies a database to another server", Args: shell.NoArguments,
		Long: "Write a script that copies the database of a PostgreSQL environment to another server, in one transaction. " +
			"It refuses a target with an older major version or another collation, and keeps the password out of every process's arguments.",
		Example: "  forgeyard recipe copy-database",
		RunE:    func(c *cobra.Command, _ []string) error { return a.writeRecipe(c, dir, recipe.CopyDatabase{}) },
	}
	c.Flags().StringVar(&dir, "dir", ".", "`directory` to write")
	return c
}

func isUpdate(c *cobra.Command) bool { return c.Flag("update").Value.String() == "true" }

func (a *app) writeRecipe(c *cobra.Command, dir string, r recipe.Recipe) error {
	if dir == "" {
		return shell.Usagef("name a directory, or leave the flag out", "--dir is empty")
	}
	dir = filepath.Clean(dir)
	write := recipe.Write
	if isUpdate(c) {
		write = recipe.Update
	}
	files, err := write(dir, r)
	if err != nil {
		return err
	}
	doc := recipeDocument{APIVersion: shell.APIVersion, Kind: "Recipe", Files: files, Next: r.Next(render.Path(dir))}
	if isUpdate(c) {
		doc.Next = recipe.AfterUpdate(render.Path(dir), r, files)
	}
	var names []string
	for _, f := range files {
		names = append(names, "file/"+f.Path)
	}
	return a.Print(shell.Result{Doc: doc, Names: names, Draw: doc.draw})
}

func (d recipeDocument) draw(p *shell.Painter) {
	for _, f := range d.Files {
		if f.State == recipe.Kept {
			p.Line("%s       %s (it differs from the recipe)", p.Warn(string(f.State)), f.Path)
		} else {
			p.Line("%-10s %s", string(f.State), f.Path)
		}
	}
	for _, f := range d.Files {
		if f.Diff != "" {
			p.WriteString("\n")
		}
		for line := range strings.Lines(f.Diff) {
			p.LogLine("", line)
		}
	}
	for _, step := range d.Next {
		p.Line("")
		drawStep(p, step)
	}
}

func drawStep(p *shell.Painter, step recipe.Step) {
	if len(step.Commands) == 0 {
		p.Prose("%s.", step.Purpose)
		return
	}
	p.Prose("%s:", step.Purpose)
	for _, command := range step.Commands {
		p.Line("  %s", command)
	}
}
