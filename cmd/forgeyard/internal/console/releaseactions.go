// This file defines the actions on channels and promotions.

package console

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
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

// describePromotion adds what changes between two versions, which environments deploy or refuse the new one, and where
// that has failed before.
func (q *question) describePromotion(v *visit, p model.Promotion) {
	q.Changes = v.changes(p.Project, p.Previous, p.Version)
	for _, e := range v.followers(p.Project, p.Channel) {
		isRollback := p.Action == model.Rollback
		refusal, err := envops.WarnOfRefusal(v.request.Context(), v.console.api, e.Name, p.Version, isRollback)
		switch {
		case err != nil:
			q.warn("It is unknown whether the environment %s will take it: %s", e.Name, problemOf(err).Message)
		case refusal != "":
			q.Dangerous, q.Verb = true, "Confirm all the same"
			q.warn("%s", sentence(versionname.InProse(refusal, v.releasesOf(e.Name))))
		default:
			q.say("The environment %s follows this channel, and then deploys %s to %s.",
				e.Name, v.nameInProject(p.Project, p.Version), count(len(e.Hosts), "host"))
		}
	}
	q.warnOfFailures(v.wholeRelease(p.Project, p.Version))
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

// planned returns the promotion that a request would store.
func planned(c model.Channel, action model.Action, version string) model.Promotion {
	return model.Promotion{Project: c.Project, Channel: c.Name, Previous: c.Version, Version: version, Action: action}
}

func askPromote(v *visit, q *question) error {
	project, channel, version := q.Get("project"), q.Get("channel"), q.Get("version")
	q.Back = pagePath("releases", project, version)
	h, err := q.askAboutChannel(v)
	if err != nil {
		return err
	}
	q.Title = fmt.Sprintf("Promote %s %s to the channel %s?", project, v.nameInProject(project, version), channel)
	if _, err := v.console.api.Release(v.request.Context(), project, version); isMissing(err) {
		return err
	}
	q.describePromotion(v, planned(h.Channel, model.Promote, version))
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
		return h.Channel.RefuseRollback()
	}
	q.Title = fmt.Sprintf("Roll the channel %s/%s back to %s?",
		project, channel, v.nameInProject(project, h.RollbackTo))
	q.describePromotion(v, planned(h.Channel, model.Rollback, h.RollbackTo))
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
	return p, nil
}

func askApprove(v *visit, q *question) error {
	p, err := q.askAboutPromotion(v, "Approve %s for the channel %s?", access.ReleaseApprove)
	if err != nil {
		return err
	}
	switch {
	case p.State != model.Pending:
		q.refuse(p.Refuse("approved"))
		return nil
	case p.RequestedByCaller:
		q.obstruct("You have requested it, so somebody else must approve it.")
	case p.ApprovedByCaller:
		q.obstruct("You have approved it already.")
	}
	q.say("Requested by %s. It has %d of %d approvals, and is published with the last one.",
		access.Person(p.RequestedBy), len(p.ApprovedBy), p.ApprovalsNeeded)
	if p.Gate != "" {
		q.say("It also waits for %s.", p.Gate)
	}
	for _, o := range p.Outcomes {
		if !isFailure(o) {
			q.List = append(q.List, strings.TrimSuffix(o.Environment+": "+outcomeText(o.Fate)+": "+o.Reason, ": "))
		}
	}
	q.describePromotion(v, p)
	return nil
}

func approve(v *visit, f form) (result, error) {
	return promotionResult(v.console.api.ApprovePromotion(v.request.Context(), f.Get("promotion")))
}

// askToCancel is for an action by which a promotion comes to be "rejected" or "withdrawn", in one of the given states.
func (q *question) askToCancel(v *visit, title string, needs access.Permission, toBe string, in ...model.State) error {
	p, err := q.askAboutPromotion(v, title, needs)
	if err != nil {
		return err
	}
	if !slices.Contains(in, p.State) {
		q.refuse(p.Refuse(toBe))
		return nil
	}
	kept := cmp.Or(v.nameInProject(p.Project, p.Previous).String(), "no release")
	q.say("The promotion is cancelled, and the channel keeps %s.", kept)
	return nil
}

func askReject(v *visit, q *question) error {
	q.Reason = true
	return q.askToCancel(v, "Reject %s for the channel %s?", access.ReleaseApprove, "rejected", model.Pending)
}

func reject(v *visit, f form) (result, error) {
	in := model.RejectRequest{Reason: f.text("reason")}
	return promotionResult(v.console.api.RejectPromotion(v.request.Context(), f.Get("promotion"), in))
}

func askWithdraw(v *visit, q *question) error {
	return q.askToCancel(v, "Withdraw the promotion of %s to the channel %s?", access.ReleasePromote, "withdrawn",
		model.Pending, model.Approved)
}

func withdraw(v *visit, f form) (result, error) {
	return promotionResult(v.console.api.CancelPromotion(v.request.Context(), f.Get("promotion")))
}
