// This file implements forgeyard release: the command group, and list, show and history.

package deliverycmd

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

func (a *app) releaseCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "release", Short: "Create releases and promote them to channels",
		Long: "A release is an immutable set of files. A channel, such as app/stable, points to one release, and a promotion moves it.\n" +
			"PROMOTION is the id of a promotion or a unique prefix of it.",
	})
	c.AddCommand(a.releaseCreateCommand(), a.releaseListCommand(), a.releaseShowCommand(), a.releaseChannelCommand(), a.releasePromoteCommand(),
		a.releaseApproveCommand(), a.releaseRejectCommand(), a.releaseCancelCommand(), a.releaseRetryCommand(),
		a.releaseRollbackCommand(), a.releaseHistoryCommand(),
		a.releaseDeleteCommand(), a.releasePruneCommand())
	return c
}

// channelName parses an argument of the form PROJECT/CHANNEL.
func channelName(given string) (project, name string, err error) {
	if strings.Count(given, "/") == 2 {
		given = strings.TrimPrefix(given, "channel/")
	}
	project, name, ok := strings.Cut(given, "/")
	if !ok {
		return "", "", shell.Usagef("for example app/stable", "%q is not PROJECT/CHANNEL", given)
	}
	if err := model.CheckName("project", project); err != nil {
		return project, name, err
	}
	return project, name, model.CheckName("channel", name)
}

// promotionID reads the id of a promotion.
func promotionID(given string) (string, error) {
	id := strings.TrimPrefix(given, "promotion/")
	if id == "" || strings.ContainsAny(id, "./") {
		return "", shell.Usagef("list the ids with: forgeyard release history PROJECT/CHANNEL", "%q is not the id of a promotion", given)
	}
	return id, nil
}

func DrawNextPage(p *shell.Painter, next string) {
	if next != "" {
		p.Line("more: add --after %s", next)
	}
}

func Since(t time.Time) string {
	if ahead := time.Until(t); ahead > time.Minute { // A time in the future means that some clock is or was wrong.
		return shell.Span(ahead.Milliseconds()) + " in the future"
	}
	return shell.Ago(max(0, time.Since(t).Milliseconds()))
}

func (a *app) releaseListCommand() *cobra.Command {
	var list shell.PageFlags
	c := &cobra.Command{
		Use: "list [PROJECT]", Short: "List releases, newest first", Args: shell.Args(0, 1, "[PROJECT]"),
		RunE: func(c *cobra.Command, given []string) error {
			l, err := shell.Call2(c.Context(), a.App, (*client.Client).Releases, shell.First(given), list.Page())
			if err != nil {
				return err
			}
			var names []string
			var rows [][]shell.Cell
			for _, r := range l.Releases {
				names = append(names, "release/"+r.Project+"/"+r.Version)
				rows = append(rows, shell.Cells(r.Project, r.Version, strings.Join(r.Channels, ","),
					shell.Count(r.FileCount), shell.BytesText(r.Size), Since(r.CreatedAt), r.CreatedBy, r.Run))
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
				if len(rows) == 0 {
					p.Line("no releases")
					p.Line("next: forgeyard release create PROJECT VERSION --file PATH")
					return
				}
				p.Table([]shell.Column{{Head: "PROJECT"}, {Head: "VERSION"}, {Head: "CHANNELS"}, {Head: "FILES", Drop: 2}, {Head: "SIZE", Drop: 1},
					{Head: "CREATED"}, {Head: "BY", Drop: 3}, {Head: "RUN", Wide: true}}, rows)
				DrawNextPage(p, l.Next)
			}})
		},
	}
	list.Flags(c)
	return c
}

func (a *app) releaseShowCommand() *cobra.Command {
	const takes = "PROJECT VERSION | PROMOTION"
	return &cobra.Command{
		Use: "show " + takes, Short: "Show a release with its files, or a promotion with its publishers", Args: shell.Args(1, 2, takes),
		Example: "  forgeyard release show app 1.4.0\n  forgeyard release show 01JD8Z",
		RunE: func(c *cobra.Command, given []string) error {
			if parts := strings.Split(given[0], "/"); len(given) == 1 && len(parts) > 1 && parts[0] != "promotion" {
				given = parts[len(parts)-2:] // Accept app/1.4.0, and also release/app/1.4.0, which is what -o name prints.
			}
			if len(given) == 1 {
				var p model.Promotion
				id, err := promotionID(given[0])
				if err == nil {
					p, err = shell.Call1(c.Context(), a.App, (*client.Client).Promotion, id)
				}
				if err != nil {
					return err
				}
				return a.Print(promotionResult(p))
			}
			if err := model.CheckName("project", given[0]); err != nil {
				return err
			}
			if err := model.CheckVersion(given[1]); err != nil {
				return err
			}
			r, err := shell.Call2(c.Context(), a.App, (*client.Client).Release, given[0], given[1])
			if err != nil {
				return err
			}
			return a.Print(releaseResult(r))
		},
	}
}

func releaseResult(r model.Release) shell.Result {
	return shell.Result{Doc: r, Names: []string{"release/" + r.Project + "/" + r.Version}, Draw: func(p *shell.Painter) {
		p.Line("release %s %s: %d %s, %s", r.Project, r.Version, r.FileCount, shell.Plural(r.FileCount, "file"), shell.BytesText(r.Size))
		p.Line("  created   %s by %s", Since(r.CreatedAt), access.Person(r.CreatedBy))
		if r.Run != "" {
			p.Line("  run       %s", r.Run)
		}
		if r.Commit != nil {
			p.Line("  commit    %s", strings.TrimSpace(r.Commit.ID+" "+r.Commit.Title))
		}
		p.Line("  channels  %s", cmp.Or(strings.Join(r.Channels, ", "), "none"))
		var rows [][]shell.Cell
		for _, f := range r.Files {
			sum := strings.TrimPrefix(f.Digest.String(), "sha256:")
			if !p.Wide {
				sum = sum[:12]
			}
			rows = append(rows, shell.Cells(f.Name, shell.BytesText(f.Size), string(f.Mode), sum))
		}
		p.Line("")
		p.Table([]shell.Column{{Head: "FILE"}, {Head: "SIZE"}, {Head: "MODE", Drop: 1}, {Head: "SHA-256", Drop: 2}}, rows)
		drawOutcomes(p, r.Outcomes)
		for _, promotion := range r.Promotions {
			p.Line("")
			drawPromotion(p, promotion)
		}
		if len(r.Promotions) == 0 {
			p.Line("")
			p.Line("next: forgeyard release promote %s %s --to CHANNEL", r.Project, r.Version)
		}
	}}
}

func (a *app) releaseHistoryCommand() *cobra.Command {
	var list shell.PageFlags
	c := &cobra.Command{
		Use: "history PROJECT/CHANNEL", Short: "List the promotions of a channel, newest first", Args: shell.Args(1, 1, "PROJECT/CHANNEL"),
		RunE: func(c *cobra.Command, given []string) error {
			var h model.History
			project, name, err := channelName(given[0])
			if err == nil {
				h, err = shell.Call3(c.Context(), a.App, (*client.Client).Channel, project, name, list.Page())
			}
			if err != nil {
				return err
			}
			var names []string
			for _, x := range h.Promotions {
				names = append(names, "promotion/"+x.ID)
			}
			return a.Print(shell.Result{Doc: h, Names: names, Draw: func(p *shell.Painter) { drawChannelHistory(p, h) }})
		},
	}
	list.Flags(c)
	return c
}

func drawChannelHistory(p *shell.Painter, h model.History) {
	p.Line("channel %s/%s has %s", h.Channel.Project, h.Channel.Name, cmp.Or(h.Channel.Version, "no release"))
	if len(h.Promotions) == 0 {
		return
	}
	var rows [][]shell.Cell
	for _, x := range h.Promotions {
		seq := ""
		if x.Seq > 0 {
			seq = fmt.Sprint(x.Seq)
		}
		rows = append(rows, append(append(shell.Cells(seq, x.ID, x.Version), promotionCell(p, x)),
			shell.Cells(string(x.Action), Since(x.RequestedAt), access.Person(x.RequestedBy),
				access.People(x.ApprovedBy),
				fmt.Sprint(x.Epoch), cmp.Or(x.Ending(), x.Waiting))...))
	}
	p.Line("")
	p.Table([]shell.Column{{Head: "SEQ"}, {Head: "PROMOTION"}, {Head: "VERSION"}, {Head: "STATE"}, {Head: "ACTION", Drop: 1}, {Head: "REQUESTED", Drop: 2},
		{Head: "BY", Drop: 3}, {Head: "APPROVED BY", Wide: true}, {Head: "EPOCH", Wide: true}, {Head: "REASON", Wide: true}}, rows)
	DrawNextPage(p, h.Next)
}
