// This file implements forgeyard notify: the notifications that were sent, and a test of the receivers.

package deliverycmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

var errNotReached = &access.Fault{Code: "FY-NOTIFY-002", Message: "a receiver has not accepted the test message",
	Hint: "correct it under notify.receivers on every daemon, and restart them"}

// NotifyCommand returns "forgeyard notify".
func NotifyCommand(a *shell.App) *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "notify", Short: "See and test the notifications that go to chats and webhooks"})
	c.AddCommand(&cobra.Command{
		Use: "list", Short: "List the newest notifications, and who received them", Args: shell.Args(0, 0, ""),
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := shell.Call(c.Context(), a, (*client.Client).Notifications)
			if err != nil {
				return err
			}
			return a.Print(notificationsResult(l))
		},
	}, &cobra.Command{
		Use: "test [RECEIVER]", Short: "Send a test message to every receiver, or to one", Args: shell.Args(0, 1, "[RECEIVER]"),
		RunE: func(c *cobra.Command, given []string) error {
			l, err := shell.Call1(c.Context(), a, (*client.Client).TestNotification, model.NotificationTest{Receiver: shell.First(given)})
			if err == nil {
				err = a.Print(notificationsResult(l))
			}
			if err != nil {
				return err
			}
			return undelivered(l, errNotReached.Hint)
		},
	})
	return c
}

// TestReceivers sends a test message to every receiver. If one does not accept it, the error has the given hint.
func TestReceivers(ctx context.Context, api *client.Client, hint string) error {
	l, err := api.TestNotification(ctx, model.NotificationTest{})
	if err != nil {
		return err
	}
	return undelivered(l, hint)
}

func undelivered(l model.NotificationList, hint string) error {
	for _, n := range l.Notifications {
		if i := slices.IndexFunc(n.Deliveries, func(d model.NotificationDelivery) bool { return d.State != model.Published }); i >= 0 {
			return errNotReached.Because("%s has not accepted the test message: %s", n.Deliveries[i].Receiver, n.Deliveries[i].Detail).Hinted("%s", hint)
		}
	}
	return nil
}

func notificationsResult(l model.NotificationList) shell.Result {
	var names []string
	for _, n := range l.Notifications {
		names = append(names, "notification/"+n.ID)
	}
	return shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
		var rows [][]shell.Cell
		for _, n := range l.Notifications {
			facts := shell.Cells(Since(n.At), string(n.Kind), strings.TrimSpace(n.Code+" "+cmp.Or(n.Subject, n.Repository)+" "+n.Version))
			if len(n.Deliveries) == 0 {
				rows = append(rows, slices.Concat(facts, shell.Cells("none", "", "")))
			}
			for _, d := range n.Deliveries {
				state := map[model.State]shell.Cell{
					model.Published: p.Good("delivered"), model.Pending: p.Warn("pending"), model.Failed: p.Bad("failed"),
				}[d.State]
				rows = append(rows, slices.Concat(facts, []shell.Cell{shell.Plain(d.Receiver), state, shell.Plain(d.Detail)}))
			}
		}
		if len(rows) == 0 {
			p.Line("no notifications; receivers: %s", cmp.Or(strings.Join(l.Receivers, ", "), "none"))
			return
		}
		p.Table([]shell.Column{{Head: "WHEN", Drop: 2}, {Head: "KIND"}, {Head: "ABOUT"}, {Head: "RECEIVER"}, {Head: "STATE"}, {Head: "DETAIL", Drop: 1}}, rows)
	}}
}
