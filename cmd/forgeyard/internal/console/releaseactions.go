// This file defines the actions on channels and promotions.

package console

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

func releaseActions() map[string]action {
	return map[string]action{
		"promote":          {"project channel version", askPromote, promote},
		"rollback-channel": {"project channel", askRollBackChannel, rollBackChannel},
		"approve":          {"promotion", askApprove, approve},
		"reject":           {"promotion", askReject, reject},
		"withdraw":         {"promotion", askWithdraw, withdraw},
	}
}

func promotionResult(p model.Promotion, err error) (result, error) {
	return result{Next: pagePath("promotions", p.ID)}, err
}

// describePromotion adds what changes between two versions, which environments deploy the new one, and where that has
// failed before.
func (q *question) describePromotion(v *visit, project, channel, from, to string) {
	q.Changes = v.changes(project, from, to)
	for _, e := range v.followers(project, channel) {
		q.say("The environment %s follows this channel, and then deploys %s to %s.",
			e.Name, v.nameInProject(project, to), count(len(e.Hosts), "host"))
	}
	q.warnOfFailures(v.wholeRelease(project, to))
}

// warnOfFailures names each environment in which a release has failed.
func (q *question) warnOfFailures(r model.Release) {
	for _, o := range failuresOf(r) {
		q.warn("In the environment %s: %s", o.Environment, strings.TrimSuffix(outcomeText(o.Fate)+": "+o.Reason, ": "))
	}
}

// askAboutChannel reads the channel that the question names.
func (q *question) askAboutChannel(v *visit) (model.History, error) {
	project, channel := q.Get("project"), q.Get("channel")
	q.need(v, access.ReleasePromote, project+"/"+channel)
	h, err := v.console.api.Channel(v.request.Context(), project, channel, client.Page{Limit: 1})
	if err != nil {
		return h, err
	}
	c := h.Channel
	if c.InFlight != "" {
		q.Back = pagePath("promotions", c.InFlight)
		return h, model.ErrState.Because("the channel %s/%s has a promotion that has not finished", project, channel).
			Hinted("wait for it, or withdraw or reject it")
	}
	q.Set(expectField, c.Version)
	now := cmp.Or(v.nameInProject(project, c.Version).String(), "no release")
	q.say("The channel has %s now, and needs %s.", now, count(c.Approvals, "approval"))
	return h, nil
}

func askPromote(v *visit, q *question) error {
	project, channel, version := q.Get("project"), q.Get("channel"), q.Get("version")
	q.Back = pagePath("releases", project, version)
	h, err := q.askAboutChannel(v)
	if err != nil {
		return err
	}
	q.Title = fmt.Sprintf("Promote %s %s to the channel %s?", project, v.nameInProject(project, version), channel)
	q.describePromotion(v, project, channel, h.Channel.Version, version)
	return nil
}

func promote(v *visit, f form) (result, error) {
	in := model.PromoteRequest{Version: f.Get("version"), Expect: new(f.Get(expectField))}
	return promotionResult(v.console.api.Promote(v.request.Context(), f.key(), f.Get("project"), f.Get("channel"), in))
}

func askRollBackChannel(v *visit, q *question) error {
	project, channel := q.Get("project"), q.Get("channel")
	q.Back = "/console/releases?channel=" + url.QueryEscape(project+"/"+channel)
	h, err := q.askAboutChannel(v)
	if err != nil {
		return err
	}
	if h.RollbackTo == "" {
		return model.ErrState.Because("the channel %s/%s has no earlier release to roll back to", project, channel)
	}
	q.Title = fmt.Sprintf("Roll the channel %s/%s back to %s?",
		project, channel, v.nameInProject(project, h.RollbackTo))
	q.describePromotion(v, project, channel, h.Channel.Version, h.RollbackTo)
	return nil
}

func rollBackChannel(v *visit, f form) (result, error) {
	return promotionResult(v.console.api.RollBackChannelFrom(
		v.request.Context(), f.key(), f.Get("project"), f.Get("channel"), f.Get(expectField)))
}

// askAboutPromotion reads the promotion that the question names. The title gets its version and its channel.
func (q *question) askAboutPromotion(v *visit, title string, needs access.Permission) (model.Promotion, error) {
	q.Back = pagePath("promotions", q.Get("promotion"))
	p, err := v.console.api.Promotion(v.request.Context(), q.Get("promotion"))
	if err != nil {
		return p, err
	}
	q.need(v, needs, p.Project+"/"+p.Channel)
	q.Title = fmt.Sprintf(title, p.Project+" "+v.nameInProject(p.Project, p.Version).String(), p.Channel)
	if p.State.Final() {
		q.Obstacles = append(q.Obstacles, "The promotion has ended, in the state "+string(p.State)+".")
	}
	return p, nil
}

func askApprove(v *visit, q *question) error {
	p, err := q.askAboutPromotion(v, "Approve %s for the channel %s?", access.ReleaseApprove)
	if err != nil {
		return err
	}
	if p.RequestedByCaller {
		q.Obstacles = append(q.Obstacles, "You have requested it, so somebody else must approve it.")
	}
	q.say("Requested by %s. It has %d of %d approvals, and is published with the last one.",
		p.RequestedBy, len(p.ApprovedBy), p.ApprovalsNeeded)
	if p.Gate != "" {
		q.say("It also waits for %s.", p.Gate)
	}
	for _, o := range p.Outcomes {
		if !isFailure(o) {
			q.List = append(q.List, strings.TrimSuffix(o.Environment+": "+outcomeText(o.Fate)+": "+o.Reason, ": "))
		}
	}
	q.describePromotion(v, p.Project, p.Channel, p.Previous, p.Version)
	return nil
}

func approve(v *visit, f form) (result, error) {
	return promotionResult(v.console.api.ApprovePromotion(v.request.Context(), f.Get("promotion")))
}

func (q *question) askToCancel(v *visit, title string, needs access.Permission) error {
	p, err := q.askAboutPromotion(v, title, needs)
	if err == nil {
		kept := cmp.Or(v.nameInProject(p.Project, p.Previous).String(), "no release")
		q.say("The promotion is cancelled, and the channel keeps %s.", kept)
	}
	return err
}

func askReject(v *visit, q *question) error {
	q.Reason = true
	return q.askToCancel(v, "Reject %s for the channel %s?", access.ReleaseApprove)
}

func reject(v *visit, f form) (result, error) {
	in := model.RejectRequest{Reason: f.text("reason")}
	return promotionResult(v.console.api.RejectPromotion(v.request.Context(), f.Get("promotion"), in))
}

func askWithdraw(v *visit, q *question) error {
	return q.askToCancel(v, "Withdraw the promotion of %s to the channel %s?", access.ReleasePromote)
}

func withdraw(v *visit, f form) (result, error) {
	return promotionResult(v.console.api.CancelPromotion(v.request.Context(), f.Get("promotion")))
}
