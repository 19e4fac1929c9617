// This file implements forgeyard build: the command group, and list, show and why.

package deliverycmd

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/runcmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

func (a *app) buildCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "build", Short: "See, start and approve the builds of repositories",
		Long: "A build is one commit of one ref: its run, its commit statuses and its release.\nBUILD is REPOSITORY#NUMBER, " +
			"such as acme/shop#12, or a build's id.",
	})
	c.AddCommand(a.buildListCommand(), a.buildShowCommand(), a.buildLogsCommand(runcmd.LogsCommand(a.App)),
		a.buildWhyCommand(), a.buildStartCommand(), a.buildRerunCommand(),
		a.buildCancelCommand(), a.buildApproveCommand(), a.buildCheckCommand())
	return c
}

var buildID = regexp.MustCompile(`^(build/)?([0-7][0-9A-HJKMNP-TV-Z]{25})$`)

func isBuild(given string) bool { return buildID.MatchString(given) || strings.Contains(given, "#") }

// findBuild returns the path of a build in the API.
func (a *app) findBuild(ctx context.Context, given string) (string, error) {
	if m := buildID.FindStringSubmatch(given); m != nil {
		return m[2], nil
	}
	repository, digits, _ := strings.Cut(given, "#")
	number, err := strconv.ParseInt(digits, 10, 64)
	if repository == "" || err != nil || number < 1 {
		return "", shell.Usagef("for example acme/shop#12; see: forgeyard build list", "%q is not REPOSITORY#NUMBER or a build's id", given)
	}
	l, err := shell.Call1(ctx, a.App, (*client.Client).Builds, client.BuildFilter{Repository: repository, Number: number})
	if err != nil {
		return "", err
	}
	if len(l.Builds) == 0 {
		return "", model.ErrNoBuild.Because("no build %s", given)
	}
	return l.Builds[0].ID, nil
}

func buildName(b model.Build) string { return fmt.Sprintf("%s#%d", b.Repository, b.Number) }

func (a *app) buildListCommand() *cobra.Command {
	var list shell.PageFlags
	var ref, state string
	c := &cobra.Command{
		Use: "list [REPOSITORY]", Short: "List builds, newest first", Args: shell.Args(0, 1, "[REPOSITORY]"),
		RunE: func(c *cobra.Command, given []string) error {
			l, err := shell.Call1(c.Context(), a.App, (*client.Client).Builds,
				client.BuildFilter{Repository: shell.First(given), Ref: ref, State: model.State(state), Page: list.Page()})
			if err != nil {
				return err
			}
			var names []string
			for _, b := range l.Builds {
				names = append(names, "build/"+b.ID)
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) { drawBuilds(p, l) }})
		},
	}
	list.Flags(c)
	c.Flags().StringVar(&ref, "ref", "", "only this branch, tag or pull/N")
	c.Flags().StringVar(&state, "state", "", "only builds in this state, such as running, failed or waiting")
	return c
}

func drawBuilds(p *shell.Painter, l model.BuildList) {
	if len(l.Builds) == 0 {
		p.Line("no builds; if you have pushed, ask: forgeyard build why REPOSITORY")
		return
	}
	var rows [][]shell.Cell
	for _, b := range l.Builds {
		title := []rune(buildTitle(b))
		if len(title) > 40 && !p.Wide {
			title = append(title[:39], '…')
		}
		rows = append(rows, append([]shell.Cell{shell.Plain(buildName(b)), buildStateCell(p, b.State)},
			shell.Cells(b.Ref.Short(), model.ShortCommit(b.Commit), string(b.Event), Since(b.CreatedAt), buildTook(b), string(title), b.Run, b.ID)...))
	}
	p.Table([]shell.Column{{Head: "BUILD"}, {Head: "STATE"}, {Head: "REF"}, {Head: "COMMIT", Drop: 1}, {Head: "EVENT", Drop: 5}, {Head: "CREATED", Drop: 2},
		{Head: "TOOK", Drop: 4}, {Head: "TITLE", Drop: 3}, {Head: "RUN", Wide: true}, {Head: "ID", Wide: true}}, rows)
	DrawNextPage(p, l.Next)
}

func buildTitle(b model.Build) string {
	if b.PullRequest != nil {
		return b.PullRequest.Title
	}
	return b.Title
}

func buildTook(b model.Build) string {
	if b.FinishedAt == nil {
		return ""
	}
	return shell.Span(b.FinishedAt.Sub(b.CreatedAt).Milliseconds())
}

func buildStateCell(p *shell.Painter, s model.State) shell.Cell {
	switch s {
	case model.Succeeded:
		return p.Good(string(s))
	case model.Failed, model.Invalid:
		return p.Bad(string(s))
	case model.Filtered, model.Superseded, model.Cancelled:
		return shell.Plain(string(s))
	}
	return p.Warn(string(s))
}

func (a *app) buildShowCommand() *cobra.Command {
	var wait bool
	c := &cobra.Command{
		Use: "show BUILD", Short: "Show a build with its statuses, releases and rollouts", Args: shell.Args(1, 1, "BUILD"),
		RunE: func(c *cobra.Command, given []string) error {
			read := a.readBuild
			if wait || c.Flags().Changed("live") {
				read = a.readComingBuild
			}
			b, err := read(c, given[0])
			if err != nil {
				return err
			}
			return a.printBuild(c, b)
		},
	}
	c.Flags().BoolVar(&wait, "wait", false, buildWaitUsage)
	c.Flags().Bool("live", false, buildLiveUsage)
	return c
}

func buildResult(b model.Build) shell.Result {
	return shell.Result{Doc: b, Names: []string{"build/" + b.ID}, Draw: func(p *shell.Painter) {
		p.Line("%s  %s  %s at %s", buildStateCell(p, b.State), buildName(b), b.Ref.Short(), model.ShortCommit(b.Commit))
		for _, r := range b.Rollouts {
			if r.Fate.Bad() {
				p.Line("%s  in the environment %s", p.Bad("not live"), r.Environment)
			}
		}
		event := strings.TrimSpace(string(b.Event) + " " + b.Schedule)
		if b.RequestedBy != "" {
			event += ", requested by " + access.Person(b.RequestedBy)
		}
		facts := [][2]string{{"reason", b.Reason}, {"commit", b.Title}, {"author", b.Author}, {"event", event}}
		if pr := b.PullRequest; pr != nil {
			facts = append(facts, [2]string{"pull", fmt.Sprintf("%s, by %s, from %s into %s", pr.Title, pr.Author, pr.Branch, pr.Target)},
				[2]string{"approved by", b.ApprovedBy})
		}
		facts = append(facts, [2]string{"created", shell.Stamp(b.CreatedAt)}, [2]string{"took", buildTook(b)}, [2]string{"run", b.Run})
		for _, r := range b.Releases {
			text := strings.TrimSpace(r.Project + " " + r.Version)
			if r.Promotion != "" {
				text += fmt.Sprintf(" to the channel %s/%s, promotion %s", r.Project, r.Channel, r.Promotion)
			} else if r.Preview != "" {
				text += " to the preview " + r.Preview
			}
			facts = append(facts, [2]string{"release", strings.TrimSuffix(text+"; "+r.Note, "; ")})
		}
		for _, w := range b.Warnings {
			facts = append(facts, [2]string{"warning", w})
		}
		p.Labelled(facts)
		drawOutcomes(p, outcomesOf(b))
		var rows [][]shell.Cell
		for _, s := range b.Statuses {
			rows = append(rows, shell.Cells(s.Context, string(s.State), shell.YesNo(&s.Delivered), cmp.Or(s.Error, s.Description)))
		}
		if rows != nil {
			p.Line("")
			p.Table([]shell.Column{{Head: "STATUS"}, {Head: "STATE"}, {Head: "DELIVERED"}, {Head: "DETAIL", Drop: 1}}, rows)
		}
		if b.Run != "" && b.State != model.Succeeded {
			p.Line("next: forgeyard run logs %s", b.Run)
		}
	}}
}

func (a *app) buildWhyCommand() *cobra.Command {
	var commit string
	c := &cobra.Command{
		Use: "why [REPOSITORY [REF] | BUILD]", Short: "Show what happened to a push, or what a build waits for",
		Args:    shell.Args(0, 2, "[REPOSITORY [REF] | BUILD]"),
		Long:    "Show what happened to the last push to a ref: by default the default branch, or without arguments the branch and commit of this checkout.",
		Example: "  forgeyard build why\n  forgeyard build why acme/shop fix/cart\n  forgeyard build why acme/shop#12",
		RunE: func(c *cobra.Command, given []string) error {
			e, err := a.explainBuild(c.Context(), given, commit)
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: e, Names: []string{"repository/" + e.Repository}, Draw: func(p *shell.Painter) { drawExplanation(p, e) }})
		},
	}
	c.Flags().StringVar(&commit, "commit", "", "the commit that the ref should have")
	return c
}

func drawExplanation(p *shell.Painter, e model.Explanation) {
	if b := e.Build; b != nil {
		p.Line("%s  %s  %s at %s", buildStateCell(p, b.State), buildName(*b), b.Ref.Short(), model.ShortCommit(b.Commit))
	} else {
		p.Line("%s  %s", p.Warn("no build"), strings.TrimSpace(e.Repository+"  "+e.Ref.Short()))
	}
	facts := [][2]string{{"why", e.Message}}
	if e.Build != nil {
		for _, w := range e.Build.Warnings {
			facts = append(facts, [2]string{"warning", w})
		}
		for _, s := range e.Build.Statuses {
			if s.Error != "" && !s.Delivered {
				facts = append(facts, [2]string{"status", "not delivered: " + s.Error})
				break
			}
		}
	}
	p.Labelled(append(facts, [2]string{"now", e.Hint}))
}

// explainBuild fetches the explanation that `build why` prints, for the current Git checkout, a build, or a repository's ref.
func (a *app) explainBuild(ctx context.Context, given []string, commit string) (e model.Explanation, err error) {
	switch {
	case len(given) == 0:
		repository, err := a.checkoutRepository(ctx)
		if err != nil {
			return e, err
		}
		return shell.Call3(ctx, a.App, (*client.Client).WhyRef, repository, string(checkoutRef(ctx, "")), gitOutput(ctx, "", "rev-parse", "HEAD"))
	case len(given) == 1 && isBuild(given[0]):
		id, err := a.findBuild(ctx, given[0])
		if err != nil {
			return e, err
		}
		return shell.Call1(ctx, a.App, (*client.Client).WhyBuild, id)
	}
	return shell.Call3(ctx, a.App, (*client.Client).WhyRef, given[0], shell.First(given[1:]), commit)
}
