// This file implements forgeyard release promote, approve, cancel, retry and rollback, and displays a promotion's progress.

package deliverycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

var errNotPromoted = &access.Fault{Code: "FY-REL-013", Message: "the promotion did not succeed"}

func waitForPromotionFlag(c *cobra.Command) *cobra.Command {
	return shell.WaitFlags(c, "wait until the promotion has finished, and exit with 1 unless it is Published; "+
		"--timeout limits the wait")
}

// promotionFlags adds the flags of a command that starts a promotion.
func promotionFlags(c *cobra.Command, key *string) *cobra.Command {
	c.Flags().StringVar(key, "idempotency-key", "", "repeating the command with this key returns the same promotion")
	return waitForPromotionFlag(c)
}

// sendPromotion sends a request that returns a promotion, waits for the promotion if the command does, and prints it.
func (a *app) sendPromotion(c *cobra.Command, send shell.Method[model.Promotion]) error {
	p, err := shell.Call(c.Context(), a.App, send)
	if err != nil {
		return err
	}
	if p.State != model.Cancelled && !a.Structured() {
		a.warnOfRefusals(c.Context(), p)
	}
	// Another person may take days to approve, so only --wait waits for that.
	needsOthers := len(p.ApprovedBy) < p.ApprovalsNeeded && !c.Flags().Changed("wait")
	if !a.Waits(c) || needsOthers {
		return a.Print(promotionResult(p))
	}
	if p, err = a.followPromotion(c, p, func(p model.Promotion) bool { return p.State.Final() }); err != nil {
		return err
	}
	var failure error
	if p.State != model.Published {
		failure = errNotPromoted.Because("promotion %s is %s; the channel %s/%s keeps %s",
			p.ID, p.Status(), p.Project, p.Channel, cmp.Or(p.Previous, "no release"))
	} else if a.IsAttended() {
		p, failure = a.awaitFollowers(c, p)
	}
	if err := a.Print(promotionResult(p)); err != nil {
		return err
	}
	return failure
}

// followPromotion polls the promotion until the function done returns true. It keeps polling through a failover, and only an explicit --timeout ends it early.
func (a *app) followPromotion(c *cobra.Command, p model.Promotion, done func(model.Promotion) bool) (model.Promotion, error) {
	ctx := c.Context()
	if c.Flags().Changed("timeout") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, a.Timeout)
		defer cancel()
	}
	shown := ""
	pause := backoff.Pause{First: 10 * time.Millisecond, Limit: 500 * time.Millisecond}
	for !done(p) {
		if pause.Sleep(ctx) != nil {
			if err := c.Context().Err(); err != nil {
				a.Note("the promotion continues; see: forgeyard release show %s", p.ID)
				return p, err
			}
			return p, &client.Error{Problem: access.Problem{
				Code: client.CodeLost, Kind: "TransportFailure", OutcomeUnknown: true,
				Message: fmt.Sprintf("promotion %s is still %s after %s", p.ID, p.State, a.Timeout),
				Hint:    "it is still in progress; see: forgeyard release show " + p.ID,
			}}
		}
		var failed *client.Error
		status := ""
		switch now, err := shell.Call1(ctx, a.App, (*client.Client).Promotion, p.ID); {
		case err == nil:
			if p = now; p.Waiting != "" {
				status = "waits for " + p.Waiting
			}
		case ctx.Err() != nil:
		case errors.As(err, &failed) && (failed.Status == 0 || failed.Status >= http.StatusInternalServerError):
			status = "cannot be read now; trying again"
		default:
			return p, err
		}
		if status != shown && status != "" && !a.Structured() {
			a.Note("promotion %s %s", p.ID, status)
		}
		shown = status
	}
	return p, nil
}

func (a *app) releasePromoteCommand() *cobra.Command {
	var key, channel, expect, overwrite string
	c := &cobra.Command{
		Use: "promote PROJECT VERSION --to CHANNEL", Short: "Make a release the current one of a channel",
		Args: shell.Args(2, 2, "PROJECT VERSION --to CHANNEL"),
		Example: "  forgeyard release promote app 1.4.0 --to stable\n" +
			"  forgeyard release promote app 1.4.1 --to stable --expect 1.4.0",
		RunE: func(c *cobra.Command, given []string) error {
			if channel == "" {
				return shell.Usagef("for example --to stable", "--to is missing")
			}
			project, name, err := channelName(given[0] + "/" + strings.TrimPrefix(channel, given[0]+"/"))
			if err != nil {
				return err
			}
			in := model.PromoteRequest{Version: given[1], Overwrite: overwrite}
			if c.Flags().Changed("expect") {
				in.Expect = &expect
			}
			return a.sendPromotion(c, func(c *client.Client, ctx context.Context) (model.Promotion, error) {
				return c.Promote(ctx, key, project, name, in)
			})
		},
	}
	promotionFlags(c, &key)
	c.Flags().StringVar(&channel, "to", "", "the channel")
	c.Flags().StringVar(&expect, "expect", "", `refuse unless the channel has this version now; "" means no release`)
	c.Flags().StringVar(&overwrite, "overwrite-pointer", "",
		"overwrite a publisher's pointer that was written by this promotion, which is unknown to the database")
	return c
}

// promotionVerb returns a CLI command that builds a promotion request from its single argument, and sends it.
func (a *app) promotionVerb(
	verb, takes string, request func(string) (shell.Method[model.Promotion], error), short, long string,
) *cobra.Command {
	return &cobra.Command{
		Use: verb + " " + takes, Short: short, Long: long, Args: shell.Args(1, 1, takes),
		RunE: func(c *cobra.Command, given []string) error {
			send, err := request(given[0])
			if err != nil {
				return err
			}
			return a.sendPromotion(c, send)
		},
	}
}

func (a *app) releaseApproveCommand() *cobra.Command {
	request := func(given string) (shell.Method[model.Promotion], error) {
		id, err := promotionID(given)
		return func(c *client.Client, ctx context.Context) (model.Promotion, error) {
			return c.ApprovePromotion(ctx, id)
		}, err
	}
	return waitForPromotionFlag(a.promotionVerb("approve", "PROMOTION", request, "Approve somebody else's promotion",
		"Approve somebody else's promotion. It starts when it has as many approvals as its channel needs."))
}

func (a *app) releaseRejectCommand() *cobra.Command {
	var in model.RejectRequest
	request := func(given string) (shell.Method[model.Promotion], error) {
		id, err := promotionID(given)
		return func(c *client.Client, ctx context.Context) (model.Promotion, error) {
			return c.RejectPromotion(ctx, id, in)
		}, err
	}
	c := a.promotionVerb("reject", "PROMOTION", request, "Reject a promotion that waits for approval",
		"Reject a promotion that waits for approval. One rejection cancels it, and the channel keeps its release.")
	c.Flags().StringVar(&in.Reason, "reason", "", "the reason, which the requester sees")
	return c
}

func (a *app) releaseRetryCommand() *cobra.Command {
	var key string
	request := func(given string) (shell.Method[model.Promotion], error) {
		id, err := promotionID(given)
		return func(c *client.Client, ctx context.Context) (model.Promotion, error) {
			return c.RetryPromotion(ctx, key, id)
		}, err
	}
	return promotionFlags(a.promotionVerb("retry", "PROMOTION", request, "Finish a failed promotion with a new one",
		"Finish a failed promotion with a new one of the same release. It is refused if the channel has moved on."),
		&key)
}

func (a *app) releaseRollbackCommand() *cobra.Command {
	var key string
	request := func(given string) (shell.Method[model.Promotion], error) {
		project, name, err := channelName(given)
		return func(c *client.Client, ctx context.Context) (model.Promotion, error) {
			return c.RollBackChannel(ctx, key, project, name)
		}, err
	}
	return promotionFlags(a.promotionVerb("rollback", "PROJECT/CHANNEL", request, "Go back to an earlier release",
		"Promote the channel's last release that has run well in the environments that follow it. "+
			"After a failed promotion that has already updated some publishers, it publishes the channel's "+
			"current release again. It needs the channel's approvals like any promotion."), &key)
}

func (a *app) releaseCancelCommand() *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use: "cancel PROMOTION", Short: "Cancel a promotion that has not begun, or give up a stuck one", Args: shell.Args(1, 1, "PROMOTION"),
		RunE: func(c *cobra.Command, given []string) error {
			id, err := promotionID(given[0])
			switch {
			case err != nil:
				return err
			case !force:
				return a.sendPromotion(c, func(c *client.Client, ctx context.Context) (model.Promotion, error) {
					return c.CancelPromotion(ctx, id)
				})
			}
			p, err := shell.Call1(c.Context(), a.App, (*client.Client).AbandonPromotion, id)
			if err != nil {
				return err
			}
			p, err = a.followPromotion(c, p, func(p model.Promotion) bool {
				return p.State.Final() && !slices.ContainsFunc(p.Publications, func(x model.Publication) bool { return x.Open })
			})
			if err != nil {
				return err
			}
			return a.Print(promotionResult(p))
		},
	}
	c.Flags().BoolVar(&force, "force", false, "fail a promotion that has begun, or stop retrying its webhooks; pointers stay where they are")
	return c
}

func promotionResult(x model.Promotion) shell.Result {
	return shell.Result{Doc: x, Names: []string{"promotion/" + x.ID}, Draw: func(p *shell.Painter) {
		drawPromotion(p, x)
		drawOutcomes(p, x.Outcomes)
		switch x.State {
		case model.Pending:
			if len(x.ApprovedBy) < x.ApprovalsNeeded {
				p.Line("\nnext: somebody else runs forgeyard release approve %s", x.ID)
			}
		case model.Approved, model.Promoting:
			p.Line("\nnext: forgeyard release show %s", x.ID)
		case model.Failed:
			p.Line("\nnext: remove the cause, then forgeyard release retry %s", x.ID)
			if x.Previous != "" && slices.ContainsFunc(x.Publications,
				func(y model.Publication) bool { return y.State == model.Published || y.State == model.Unknown }) {
				p.Prose("  or, to publish %s again: forgeyard release rollback %s/%s", x.Previous, x.Project, x.Channel)
			}
		}
	}}
}

func drawPromotion(p *shell.Painter, x model.Promotion) {
	var givenUpBy string
	if x.Cancellation == "" {
		givenUpBy = access.Person(x.CancelledBy)
	}
	p.Line("promotion %s: %s", x.ID, promotionCell(p, x))
	for _, fact := range [][2]string{
		{"channel", fmt.Sprintf("%s/%s: %s -> %s", x.Project, x.Channel, cmp.Or(x.Previous, "none"), x.Version)},
		{"requested", fmt.Sprintf("%s by %s (%s)", Since(x.RequestedAt), access.Person(x.RequestedBy), x.Action)},
		{"approved", access.People(x.ApprovedBy)}, {"admitted", x.AdmittedBy},
		{"given up", givenUpBy},
		{"waits for", x.Waiting}, {"reason", x.Ending()},
	} {
		if fact[1] != "" {
			p.Hanging(13, "  %-9s  %s", fact[0], fact[1])
		}
	}
	if len(x.Publications) == 0 {
		return
	}
	var rows [][]shell.Cell
	for _, y := range x.Publications {
		rows = append(rows, []shell.Cell{
			shell.Plain(y.Publisher), shell.Plain(string(y.Delivery)), promotionStateCell(p, y.State), shell.Plain(shell.Count(y.Attempts)),
		})
	}
	p.Line("")
	p.Table([]shell.Column{{Head: "PUBLISHER"}, {Head: "DELIVERY"}, {Head: "STATE"}, {Head: "ATTEMPTS"}}, rows)
	for _, y := range x.Publications {
		if y.Detail != "" && !strings.Contains(x.Reason+x.Waiting, y.Detail) {
			p.Prose("%s: %s", y.Publisher, y.Detail)
		}
	}
}

func promotionCell(p *shell.Painter, x model.Promotion) shell.Cell {
	return shell.Cell{Text: x.Status(), Colour: promotionStateCell(p, x.State).Colour}
}

func promotionStateCell(p *shell.Painter, s model.State) shell.Cell {
	switch s {
	case model.Published:
		return p.Good(string(s))
	case model.Failed:
		return p.Bad(string(s))
	case model.Unknown, model.Cancelled:
		return p.Warn(string(s))
	}
	return shell.Plain(string(s))
}
