// forgeyard build: the command group, and list, show and why.

package cli

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

func (a *app) buildCommand() *cobra.Command {
	c := group(&cobra.Command{
		Use: "build", Short: "See, start and approve the builds of repositories",
		Long: "A build is one commit of one ref: its run, its commit statuses and its release.\nBUILD is REPOSITORY#NUMBER, such as acme/shop#12, or a build's id.",
	})
	c.AddCommand(a.buildListCommand(), a.buildShowCommand(), a.buildWhyCommand(), a.buildStartCommand(), a.buildRerunCommand(),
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
		return "", usagef("for example acme/shop#12; see: forgeyard build list", "%q is not REPOSITORY#NUMBER or a build's id", given)
	}
	l, err := call1(ctx, a, (*client.Client).Builds, client.BuildFilter{Repository: repository, Number: number})
	if err != nil || len(l.Builds) == 0 {
		return "", cmp.Or[error](err, model.ErrNoBuild.Because("no build %s", given))
	}
	return l.Builds[0].ID, nil
}

func buildName(b model.Build) string { return fmt.Sprintf("%s#%d", b.Repository, b.Number) }

func (a *app) buildListCommand() *cobra.Command {
	var list pageFlags
	var ref, state string
	c := &cobra.Command{
		Use: "list [REPOSITORY]", Short: "List builds, newest first", Args: args(0, 1, "[REPOSITORY]"),
		RunE: func(c *cobra.Command, given []string) error {
			l, err := call1(c.Context(), a, (*client.Client).Builds, client.BuildFilter{Repository: first(given), Ref: ref, State: model.State(state), Page: list.page()})
			if err != nil {
				return err
			}
			var names []string
			for _, b := range l.Builds {
				names = append(names, "build/"+b.ID)
			}
			return a.print(result{doc: l, names: names, draw: func(p *painter) { p.builds(l) }})
		},
	}
	list.flags(c)
	c.Flags().StringVar(&ref, "ref", "", "only this branch, tag or pull/N")
	c.Flags().StringVar(&state, "state", "", "only builds in this state, such as running, failed or waiting")
	return c
}

func (p *painter) builds(l model.BuildList) {
	if len(l.Builds) == 0 {
		p.line("no builds; if you have pushed, ask: forgeyard build why REPOSITORY")
		return
	}
	var rows [][]cell
	for _, b := range l.Builds {
		title := []rune(buildTitle(b))
		if len(title) > 40 && !p.wide {
			title = append(title[:39], '…')
		}
		rows = append(rows, append([]cell{plain(buildName(b)), p.buildState(b.State)},
			cells(b.Ref.Short(), model.ShortCommit(b.Commit), string(b.Event), since(b.CreatedAt), buildTook(b), string(title), b.Run, b.ID)...))
	}
	p.table([]column{{head: "BUILD"}, {head: "STATE"}, {head: "REF"}, {head: "COMMIT", drop: 1}, {head: "EVENT", drop: 5}, {head: "CREATED", drop: 2},
		{head: "TOOK", drop: 4}, {head: "TITLE", drop: 3}, {head: "RUN", wide: true}, {head: "ID", wide: true}}, rows)
	p.nextPage(l.Next)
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
	return span(b.FinishedAt.Sub(b.CreatedAt).Milliseconds())
}

func (p *painter) buildState(s model.State) cell {
	switch s {
	case model.Succeeded:
		return p.good(string(s))
	case model.Failed, model.Invalid:
		return p.bad(string(s))
	case model.Filtered, model.Superseded, model.Cancelled:
		return plain(string(s))
	}
	return p.warn(string(s))
}

func (a *app) buildShowCommand() *cobra.Command {
	var wait bool
	c := &cobra.Command{
		Use: "show BUILD", Short: "Show a build with its statuses and releases", Args: args(1, 1, "BUILD"),
		RunE: func(c *cobra.Command, given []string) error {
			var b model.Build
			id, err := a.findBuild(c.Context(), given[0])
			if err == nil {
				b, err = call1(c.Context(), a, (*client.Client).Build, id)
			}
			if err != nil {
				return err
			}
			return a.printBuild(c, b, wait)
		},
	}
	return waitForBuildFlag(c, &wait)
}

func buildResult(b model.Build) result {
	return result{doc: b, names: []string{"build/" + b.ID}, draw: func(p *painter) {
		p.line("%s  %s  %s at %s", p.buildState(b.State), buildName(b), b.Ref.Short(), model.ShortCommit(b.Commit))
		event := strings.TrimSpace(string(b.Event) + " " + b.Schedule)
		if b.RequestedBy != "" {
			event += ", requested by " + b.RequestedBy
		}
		facts := [][2]string{{"reason", b.Reason}, {"commit", b.Title}, {"author", b.Author}, {"event", event}}
		if pr := b.PullRequest; pr != nil {
			facts = append(facts, [2]string{"pull", fmt.Sprintf("%s, by %s, from %s into %s", pr.Title, pr.Author, pr.Branch, pr.Target)}, [2]string{"approved by", b.ApprovedBy})
		}
		facts = append(facts, [2]string{"created", stamp(b.CreatedAt)}, [2]string{"took", buildTook(b)}, [2]string{"run", b.Run})
		for _, r := range b.Releases {
			text := strings.TrimSpace(r.Project + " " + r.Version)
			if r.Promotion != "" {
				text += fmt.Sprintf(" to %s/%s, promotion %s", r.Project, r.Channel, r.Promotion)
			}
			facts = append(facts, [2]string{"release", strings.TrimSuffix(text+"; "+r.Note, "; ")})
		}
		for _, w := range b.Warnings {
			facts = append(facts, [2]string{"warning", w})
		}
		p.labelled(facts)
		var rows [][]cell
		for _, s := range b.Statuses {
			rows = append(rows, cells(s.Context, string(s.State), yesNo(&s.Delivered), cmp.Or(s.Error, s.Description)))
		}
		if rows != nil {
			p.line("")
			p.table([]column{{head: "STATUS"}, {head: "STATE"}, {head: "DELIVERED"}, {head: "DETAIL", drop: 1}}, rows)
		}
		if b.Run != "" && b.State != model.Succeeded {
			p.line("next: forgeyard run logs %s", b.Run)
		}
	}}
}

func (a *app) buildWhyCommand() *cobra.Command {
	var commit string
	c := &cobra.Command{
		Use: "why [REPOSITORY [REF] | BUILD]", Short: "Say what has become of a push, or what a build waits for", Args: args(0, 2, "[REPOSITORY [REF] | BUILD]"),
		Long:    "Say what has become of the last push to a ref: by default the default branch, or without arguments the branch and commit of this checkout.",
		Example: "  forgeyard build why\n  forgeyard build why acme/shop fix/cart\n  forgeyard build why acme/shop#12",
		RunE: func(c *cobra.Command, given []string) error {
			e, err := a.explainBuild(c.Context(), given, commit)
			if err != nil {
				return err
			}
			return a.print(result{doc: e, names: []string{"repository/" + e.Repository}, draw: func(p *painter) { p.explanation(e) }})
		},
	}
	c.Flags().StringVar(&commit, "commit", "", "the commit that the ref should have")
	return c
}

func (p *painter) explanation(e model.Explanation) {
	if b := e.Build; b != nil {
		p.line("%s  %s  %s at %s", p.buildState(b.State), buildName(*b), b.Ref.Short(), model.ShortCommit(b.Commit))
	} else {
		p.line("%s  %s", p.warn("no build"), strings.TrimSpace(e.Repository+"  "+e.Ref.Short()))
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
	p.labelled(append(facts, [2]string{"now", e.Hint}))
}

// explainBuild asks about the checkout, a build, or a repository's ref.
func (a *app) explainBuild(ctx context.Context, given []string, commit string) (e model.Explanation, err error) {
	switch {
	case len(given) == 0:
		repository, err := a.checkoutRepository(ctx)
		if err != nil {
			return e, err
		}
		return call3(ctx, a, (*client.Client).WhyRef, repository, string(checkoutRef(ctx, "")), gitSays(ctx, "", "rev-parse", "HEAD"))
	case len(given) == 1 && isBuild(given[0]):
		id, err := a.findBuild(ctx, given[0])
		if err != nil {
			return e, err
		}
		return call1(ctx, a, (*client.Client).WhyBuild, id)
	}
	return call3(ctx, a, (*client.Client).WhyRef, given[0], first(given[1:]), commit)
}
