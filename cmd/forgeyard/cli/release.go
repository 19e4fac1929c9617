// forgeyard release: the command group, and list, show and history.

package cli

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

func (a *app) releaseCommand() *cobra.Command {
	c := group(&cobra.Command{
		Use: "release", Short: "Create releases and promote them to channels",
		Long: "A release is an immutable set of files. A channel, such as app/stable, points to one release, and a promotion moves it.\n" +
			"PROMOTION is the id of a promotion or a unique prefix of it.",
	})
	c.AddCommand(a.releaseCreateCommand(), a.releaseListCommand(), a.releaseShowCommand(), a.releaseChannelCommand(), a.releasePromoteCommand(),
		a.releaseApproveCommand(), a.releaseCancelCommand(), a.releaseRetryCommand(), a.releaseRollbackCommand(), a.releaseHistoryCommand(),
		a.releaseDeleteCommand(), a.releasePruneCommand())
	return c
}

// channelName reads PROJECT/CHANNEL.
func channelName(given string) (project, name string, err error) {
	if strings.Count(given, "/") == 2 {
		given = strings.TrimPrefix(given, "channel/")
	}
	project, name, ok := strings.Cut(given, "/")
	if !ok {
		return "", "", usagef("for example app/stable", "%q is not PROJECT/CHANNEL", given)
	}
	return project, name, cmp.Or(model.CheckName("project", project), model.CheckName("channel", name))
}

// promotionID reads the id of a promotion.
func promotionID(given string) (string, error) {
	id := strings.TrimPrefix(given, "promotion/")
	if id == "" || strings.ContainsAny(id, "./") {
		return "", usagef("list the ids with: forgeyard release history PROJECT/CHANNEL", "%q is not the id of a promotion", given)
	}
	return id, nil
}

func (p *painter) nextPage(next string) {
	if next != "" {
		p.line("more: add --after %s", next)
	}
}

func since(t time.Time) string { return ago(max(0, time.Since(t).Milliseconds())) }

func (a *app) releaseListCommand() *cobra.Command {
	var list pageFlags
	c := &cobra.Command{
		Use: "list [PROJECT]", Short: "List releases, newest first", Args: args(0, 1, "[PROJECT]"),
		RunE: func(c *cobra.Command, given []string) error {
			l, err := call2(c.Context(), a, (*client.Client).Releases, first(given), list.page())
			if err != nil {
				return err
			}
			var names []string
			var rows [][]cell
			for _, r := range l.Releases {
				names = append(names, "release/"+r.Project+"/"+r.Version)
				rows = append(rows, cells(r.Project, r.Version, strings.Join(r.Channels, ","), count(r.FileCount), bytesText(r.Size), since(r.CreatedAt), r.CreatedBy, r.Run))
			}
			return a.print(result{doc: l, names: names, draw: func(p *painter) {
				if len(rows) == 0 {
					p.line("no releases")
					p.line("next: forgeyard release create PROJECT VERSION --file PATH")
					return
				}
				p.table([]column{{head: "PROJECT"}, {head: "VERSION"}, {head: "CHANNELS"}, {head: "FILES", drop: 2}, {head: "SIZE", drop: 1},
					{head: "CREATED"}, {head: "BY", drop: 3}, {head: "RUN", wide: true}}, rows)
				p.nextPage(l.Next)
			}})
		},
	}
	list.flags(c)
	return c
}

func (a *app) releaseShowCommand() *cobra.Command {
	const takes = "PROJECT VERSION | PROMOTION"
	return &cobra.Command{
		Use: "show " + takes, Short: "Show a release with its files, or a promotion with its publishers", Args: args(1, 2, takes),
		Example: "  forgeyard release show app 1.4.0\n  forgeyard release show 01JD8Z",
		RunE: func(c *cobra.Command, given []string) error {
			if parts := strings.Split(given[0], "/"); len(given) == 1 && len(parts) > 1 && parts[0] != "promotion" {
				given = parts[len(parts)-2:] // app/1.4.0, or release/app/1.4.0 as -o name prints it
			}
			if len(given) == 1 {
				var p model.Promotion
				id, err := promotionID(given[0])
				if err == nil {
					p, err = call1(c.Context(), a, (*client.Client).Promotion, id)
				}
				if err != nil {
					return err
				}
				return a.print(promotionResult(p))
			}
			if err := cmp.Or(model.CheckName("project", given[0]), model.CheckVersion(given[1])); err != nil {
				return err
			}
			r, err := call2(c.Context(), a, (*client.Client).Release, given[0], given[1])
			if err != nil {
				return err
			}
			return a.print(releaseResult(r))
		},
	}
}

func releaseResult(r model.Release) result {
	return result{doc: r, names: []string{"release/" + r.Project + "/" + r.Version}, draw: func(p *painter) {
		p.line("release %s %s: %d %s, %s", r.Project, r.Version, r.FileCount, plural(r.FileCount, "file"), bytesText(r.Size))
		p.line("  created   %s by %s", since(r.CreatedAt), r.CreatedBy)
		if r.Run != "" {
			p.line("  run       %s", r.Run)
		}
		p.line("  channels  %s", cmp.Or(strings.Join(r.Channels, ", "), "none"))
		var rows [][]cell
		for _, f := range r.Files {
			sum := strings.TrimPrefix(f.Digest.String(), "sha256:")
			if !p.wide {
				sum = sum[:12]
			}
			rows = append(rows, cells(f.Name, bytesText(f.Size), string(f.Mode), sum))
		}
		p.line("")
		p.table([]column{{head: "FILE"}, {head: "SIZE"}, {head: "MODE", drop: 1}, {head: "SHA-256", drop: 2}}, rows)
		for _, promotion := range r.Promotions {
			p.line("")
			p.promotion(promotion)
		}
		if len(r.Promotions) == 0 {
			p.line("")
			p.line("next: forgeyard release promote %s %s --to CHANNEL", r.Project, r.Version)
		}
	}}
}

func (a *app) releaseHistoryCommand() *cobra.Command {
	var list pageFlags
	c := &cobra.Command{
		Use: "history PROJECT/CHANNEL", Short: "List the promotions of a channel, newest first", Args: args(1, 1, "PROJECT/CHANNEL"),
		RunE: func(c *cobra.Command, given []string) error {
			var h model.History
			project, name, err := channelName(given[0])
			if err == nil {
				h, err = call3(c.Context(), a, (*client.Client).Channel, project, name, list.page())
			}
			if err != nil {
				return err
			}
			var names []string
			for _, x := range h.Promotions {
				names = append(names, "promotion/"+x.ID)
			}
			return a.print(result{doc: h, names: names, draw: func(p *painter) { p.channelHistory(h) }})
		},
	}
	list.flags(c)
	return c
}

func (p *painter) channelHistory(h model.History) {
	p.line("channel %s/%s has %s", h.Channel.Project, h.Channel.Name, cmp.Or(h.Channel.Version, "no release"))
	if len(h.Promotions) == 0 {
		return
	}
	var rows [][]cell
	for _, x := range h.Promotions {
		seq := ""
		if x.Seq > 0 {
			seq = fmt.Sprint(x.Seq)
		}
		rows = append(rows, append(append(cells(seq, x.ID, x.Version), p.promotionState(x.State)),
			cells(string(x.Action), since(x.RequestedAt), x.RequestedBy, strings.Join(x.ApprovedBy, ","), fmt.Sprint(x.Epoch), cmp.Or(x.Reason, x.Waiting))...))
	}
	p.line("")
	p.table([]column{{head: "SEQ"}, {head: "PROMOTION"}, {head: "VERSION"}, {head: "STATE"}, {head: "ACTION", drop: 1}, {head: "REQUESTED", drop: 2},
		{head: "BY", drop: 3}, {head: "APPROVED BY", wide: true}, {head: "EPOCH", wide: true}, {head: "REASON", wide: true}}, rows)
	p.nextPage(h.Next)
}
