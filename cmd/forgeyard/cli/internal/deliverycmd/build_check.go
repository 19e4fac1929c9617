// This file implements forgeyard build check, and reads the Git checkout in which the build commands run.

package deliverycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/source/runfile"
)

var errBuildFile = &access.Fault{Code: "FY-SRC-011", Message: "the build file is missing or invalid", Hint: "docs/builds.md describes the file"}

// gitOutput runs git in a folder and returns its output, or "" if it fails.
func gitOutput(ctx context.Context, dir string, args ...string) string {
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Dir = dir
	out, err := cmd.Output()
	if err != nil {
		return ""
	}
	return strings.TrimSuffix(string(out), "\n")
}

// checkoutRef returns the checkout's branch or, with a detached HEAD, its tag, or "" if it has neither.
func checkoutRef(ctx context.Context, dir string) model.Ref {
	if ref := gitOutput(ctx, dir, "symbolic-ref", "--quiet", "HEAD"); ref != "" {
		return model.Ref(ref)
	}
	if tag := gitOutput(ctx, dir, "describe", "--tags", "--exact-match"); tag != "" {
		return model.TagRef(tag)
	}
	return ""
}

// checkoutRepository returns the fleet's repository that matches a Git remote of the working directory.
func (a *app) checkoutRepository(ctx context.Context) (string, error) {
	l, err := shell.Call(ctx, a.App, (*client.Client).Repositories)
	if err != nil {
		return "", err
	}
	slices.SortFunc(l.Repositories, func(x, y model.Repository) int { return len(y.Name) - len(x.Name) })
	for line := range strings.Lines(gitOutput(ctx, "", "remote", "--verbose")) {
		_, location, _ := strings.Cut(strings.TrimSuffix(strings.TrimSuffix(strings.TrimSpace(line), " (push)"), " (fetch)"), "\t")
		location = strings.ReplaceAll(strings.TrimSuffix(strings.TrimSuffix(location, "/"), ".git"), ":", "/")
		for _, r := range l.Repositories {
			if strings.HasSuffix(location, "/"+r.Name) {
				return r.Name, nil
			}
		}
	}
	return "", shell.Usagef("name one of `forgeyard repo list`, or add this one: forgeyard repo add FORGE NAME",
		"no remote of the working directory is a repository of the fleet")
}

// buildCheck is the JSON output of `build check`.
type buildCheck struct {
	model.Meta
	File     string              `json:"file"`
	Event    model.Event         `json:"event"`
	Ref      model.Ref           `json:"ref"`
	Jobs     []string            `json:"jobs"`
	Left     []string            `json:"filtered_jobs,omitempty"`
	Filtered string              `json:"filtered,omitempty"`
	Releases []model.ReleaseSpec `json:"releases,omitempty"`
	Warnings []string            `json:"warnings,omitempty"`
}

func (a *app) buildCheckCommand() *cobra.Command {
	var branch, tag, target, base string
	c := &cobra.Command{
		Use: "check [DIRECTORY]", Short: "Validate a checkout's build file and list its jobs", Args: shell.Args(0, 1, "[DIRECTORY]"),
		Long: "Validate the .forgeyard.yaml of a checkout, as it is on disk, " +
			"and list the jobs and releases that a push of its branch would get. A service.yaml beside it is validated too. It needs no fleet.",
		Example: "  forgeyard build check\n  forgeyard build check --tag v1.4.0\n  forgeyard build check --pull-request main --since origin/main",
		RunE: func(c *cobra.Command, given []string) error {
			ctx, dir := c.Context(), append(given, ".")[0]
			if info, err := os.Stat(dir); err == nil && !info.IsDir() {
				dir = filepath.Dir(dir)
			}
			root := cmp.Or(gitOutput(ctx, dir, "rev-parse", "--show-toplevel"), dir)
			path, file, err := readBuildFile(root)
			if err != nil {
				return err
			}
			if err := checkServiceFile(root, a.Note); err != nil {
				return err
			}
			change := model.Change{Ref: cmp.Or(checkoutRef(ctx, dir), model.BranchRef("main")), Target: target}
			switch {
			case target != "":
				change.Ref = model.PullRef(1)
			case tag != "":
				change.Ref = model.TagRef(tag)
			case branch != "":
				change.Ref = model.BranchRef(branch)
			}
			change.Event = change.Ref.Event()
			if change.Ref.MergeQueue() != nil {
				change.Target = change.Ref.MergeQueue().Target
			}
			if base != "" {
				common := gitOutput(ctx, dir, "merge-base", "--end-of-options", base, "HEAD")
				if common == "" {
					return shell.Usagef("name a branch or a commit of this checkout", "--since %q shares no commit with HEAD", base)
				}
				change.Paths = new(nonEmpty(strings.Split(gitOutput(ctx, dir, "diff", "-z", "--name-only", "--no-renames", common), "\x00")))
			}
			if err := model.CheckReleases(file.Select(change).Releases); err != nil {
				return errBuildFile.Because("%s: release: %v", path, err)
			}
			return a.Print(checkResult(path, file, change))
		},
	}
	c.Flags().StringVar(&branch, "branch", "", "check as if this branch were pushed")
	c.Flags().StringVar(&tag, "tag", "", "check as if this tag were pushed")
	c.Flags().StringVar(&target, "pull-request", "", "check as if for a pull request into this branch")
	c.Flags().StringVar(&base, "since", "", "apply filters of paths to the changes since this branch or commit (default: every path has changed)")
	c.MarkFlagsMutuallyExclusive("branch", "tag", "pull-request")
	return c
}

func readBuildFile(root string) (path string, file model.File, err error) {
	for _, name := range model.FileNames() {
		f, err := os.Open(filepath.Join(root, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err == nil {
			file, err = runfile.ReadBuild(name, f)
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			return "", file, errBuildFile.Because("%v", err)
		}
		return name, file, nil
	}
	return "", file, errBuildFile.Because("%s has no %s", root, model.FileNames()[0])
}

// scheduleWarnings warns about `release` entries in the build file that have no event filter, because every scheduled build would create
// a release again. The default branch cannot be determined reliably from a checkout, so it checks main, master and the current branch.
func scheduleWarnings(file model.File, own model.Ref) (warnings []string) {
	if file.On == nil || len(file.On.Schedule) == 0 {
		return nil
	}
	for _, branch := range []string{"main", "master", cmp.Or(own.Branch(), "main")} {
		for _, r := range file.Select(model.Change{Event: model.ScheduleEvent, Ref: model.BranchRef(branch)}).Releases {
			text := fmt.Sprintf("each schedule releases %s again, even a commit that was rolled back; "+
				"add `only: {events: [push]}` to the release entry, or list schedule among its events",
				strings.TrimSuffix(r.Project+"/"+r.Promote, "/"))
			if len(r.Only.Events) == 0 && !slices.Contains(warnings, text) {
				warnings = append(warnings, text)
			}
		}
	}
	return warnings
}

func checkResult(path string, file model.File, change model.Change) shell.Result {
	s := file.Select(change)
	doc := buildCheck{
		Meta: model.Meta{APIVersion: "forgeyard.dev/v1", Kind: "BuildCheck"}, File: path, Event: change.Event, Ref: change.Ref,
		Jobs: []string{}, Left: s.Left, Filtered: s.Filtered, Releases: s.Releases, Warnings: append(file.Warnings(), scheduleWarnings(file, change.Ref)...),
	}
	var names []string
	var rows [][]shell.Cell
	for _, j := range s.Jobs {
		doc.Jobs, names = append(doc.Jobs, j.Name), append(names, "job/"+j.Name)
		rows = append(rows, shell.Cells(j.Name, strings.Join(j.Needs, ", "), strings.Join(j.Labels, ", "), strings.Join(j.Secrets, ", ")))
	}
	what := "a push of " + change.Ref.Short()
	if change.Target != "" {
		what = "a pull request into " + change.Target
	}
	return shell.Result{Doc: doc, Names: names, Draw: func(p *shell.Painter) {
		p.Line("%s  %s; %s gets %d %s", p.Good("valid"), path, what, len(s.Jobs), shell.Plural(len(s.Jobs), "job"))
		facts := [][2]string{{"why", s.Filtered}, {"left out", strings.Join(s.Left, ", ")}}
		for _, r := range s.Releases {
			text := r.Project + " of " + strings.Join(r.Files, ", ")
			if r.Promote != "" {
				text += ", promoted to " + r.Project + "/" + r.Promote
			}
			facts = append(facts, [2]string{"release", text + ", if the repository has that right"})
		}
		for _, w := range doc.Warnings {
			facts = append(facts, [2]string{"warning", w})
		}
		p.Labelled(facts)
		if rows != nil {
			p.Line("")
			p.Table([]shell.Column{{Head: "JOB"}, {Head: "NEEDS"}, {Head: "LABELS", Drop: 1}, {Head: "SECRETS", Drop: 2}}, rows)
		}
	}}
}
