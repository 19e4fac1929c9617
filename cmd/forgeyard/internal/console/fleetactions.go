// This file defines the actions on the daemons and on the maintenance of the cluster.

package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
)

func fleetActions() map[string]action {
	return map[string]action{
		"drain":   memberAction("Drain", "is drained", "/console/members", (*client.Client).DrainMember),
		"undrain": memberAction("Undrain", "is active", "/console/members", (*client.Client).UndrainMember),
		"transfer-leader": memberAction("Transfer leadership to", "leads", "/console/leadership",
			(*client.Client).TransferLeader),
		"maintenance": {"state reason for", askMaintenance, setMaintenance},
	}
}

type memberMethod func(*client.Client, context.Context, model.MemberRequest) (model.Change, error)

func memberAction(verb, already, page string, method memberMethod) action {
	plan := func(v *visit, f form) (model.Change, error) {
		return method(v.console.api, v.request.Context(), model.MemberRequest{Node: f.Get("node"), DryRun: true})
	}
	ask := func(v *visit, q *question) error {
		q.Back = page
		change, err := plan(v, q.form)
		if err != nil {
			return err
		}
		if change.Already {
			q.Title = verb + " " + change.Name + "?"
			q.obstruct(change.Name + " " + already + " already.")
			return nil
		}
		if !change.Verdict.Allowed {
			return change.Verdict.Err()
		}
		q.Set(expectField, fmt.Sprint(change.Config))
		q.Title, q.Warnings = verb+" "+change.Name+"?", change.Verdict.Warnings
		if before, after := change.Verdict.Before, change.Verdict.After; after.Voters > 0 {
			q.say("Available voters: %d now, %d afterwards. The quorum needs %d.",
				before.Available, after.Available, after.Needed)
		}
		if change.Verdict.LeaderMoves || q.Action == "transfer-leader" {
			q.say("Leadership moves away from %s, and every role takes a new epoch. Running jobs continue.",
				change.Before.Leader)
		}
		return nil
	}
	do := func(v *visit, f form) (result, error) {
		expected, _ := strconv.ParseUint(f.Get(expectField), 10, 64) // Zero expects nothing.
		in := model.MemberRequest{Node: f.Get("node"), ExpectedConfig: fsm.ConfigVersion(expected)}
		_, err := method(v.console.api, v.request.Context(), in)
		if err != nil {
			if now, _ := plan(v, f); now.Already {
				err = nil
			}
		}
		return result{Next: page}, err
	}
	return action{"node", ask, do}
}

const maintenancePage = "/console/maintenance"

func maintenanceRequest(f form) (in model.MaintenanceRequest, err error) {
	if in.State.UnmarshalText([]byte(f.Get("state"))) != nil {
		return in, access.ErrBadRequest.Because("choose a maintenance state")
	}
	if in.State != fsm.Normal {
		in.Reason, in.For = f.text("reason"), f.Get("for")
	}
	return in, nil
}

func askMaintenance(v *visit, q *question) error {
	typed := url.Values{"state": {q.Get("state")}, "reason": {q.Get("reason")}, "for": {q.Get("for")}}
	q.Back = maintenancePage + "?" + typed.Encode()
	in, err := maintenanceRequest(q.form)
	if err != nil {
		return err
	}
	in.DryRun = true
	plan, err := v.console.api.SetMaintenance(v.request.Context(), in)
	q.Set(expectField, fmt.Sprint(plan.Before.Epoch))
	q.Title = fmt.Sprintf("Change cluster maintenance from %s to %s?", plan.Before.State, in.State)
	q.say("Then %s.", health.MaintenanceEffect(in.State))
	if in.Reason != "" {
		q.say("Reason: %s", in.Reason)
	}
	if in.For != "" {
		q.say("It ends by itself after %s.", in.For)
	}
	return err
}

func setMaintenance(v *visit, f form) (result, error) {
	in, err := maintenanceRequest(f)
	if err != nil {
		return result{}, err
	}
	if epoch, err := strconv.ParseUint(f.Get(expectField), 10, 64); err == nil {
		in.ExpectedEpoch = new(fsm.Epoch(epoch))
	}
	_, err = v.console.api.SetMaintenance(v.request.Context(), in)
	if err != nil && statusOf(err) == http.StatusConflict {
		if now := read(v, v.console.api.Maintenance); now.State == in.State && now.Reason == in.Reason {
			err = nil
		}
	}
	return result{Next: maintenancePage}, err
}
