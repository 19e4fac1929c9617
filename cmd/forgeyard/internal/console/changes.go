// This file lists the commits that have deleted or overwritten rows, as forgeyard env changes does.

package console

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func askFindChanges(v *visit, q *question) error {
	name := q.Get("environment")
	q.Back = pagePath("environments", name) + "?tab=data"
	q.need(v, access.EnvExec, name)
	q.Title, q.Verb = "Find what has deleted or overwritten rows of "+name+"?", "Search"
	q.say("This reads the stored WAL of the last 24 hours. It changes nothing, and shows no row's content.")
	_, err := v.console.api.Environment(v.request.Context(), name)
	return err
}

func findChanges(v *visit, f form) (result, error) {
	ctx, name := v.request.Context(), f.Get("environment")
	done := result{Next: pagePath("environments", name) + "?tab=data"}
	since := v.console.cfg.Now().Add(-24 * time.Hour).Truncate(time.Hour).UTC() // A repeat must be the same request.
	request := model.DataRequest{Changes: &model.ChangesRequest{Since: since}}
	in := model.ExecRequest{Run: request.Command(), Timeout: model.Duration(actTimeout - 5*time.Second)}
	command, err := v.console.api.Exec(ctx, f.key()+since.Format("-15"), name, in)
	var answer []byte
	var out model.CommandOutput
	for err == nil && out.Ended == nil {
		out, err = v.console.api.CommandOutput(ctx, name, command.ID, out.Next)
		for _, chunk := range out.Chunks {
			if !chunk.Stderr {
				answer = append(answer, chunk.Data...)
			}
		}
	}
	var list model.ChangeList
	if err != nil {
		return done, err
	} else if json.Unmarshal(answer, &list) != nil {
		done.Text = "The changes cannot be listed: " + cmp.Or(out.Ended.Reason, string(out.Ended.State)) + "."
		done.Items = []resultItem{{"A terminal can search a shorter time, and has no time limit:",
			"forgeyard env changes " + name + " --since 2h"}}
		return done, nil
	}
	done.Text = "The largest and most unusual commits come first. Each command shows its plan, and asks."
	if len(list.Commits) == 0 {
		done.Text = "No unusual commit has deleted or overwritten rows."
	}
	for _, c := range list.Commits {
		done.Items = append(done.Items, resultItem{
			c.Time.UTC().Format(time.DateTime) + " UTC: " + model.DescribeChanges(c.Changes, false),
			"forgeyard env changes " + name + " " + c.ID + " --revert",
		})
	}
	for _, r := range list.Routine {
		text := fmt.Sprint("Routine: ", r.Commits, " similar commits ", model.DescribeChanges(r.Changes, false))
		done.Items = append(done.Items, resultItem{Text: text})
	}
	if list.HasGap {
		done.Warnings = []string{"The bucket lacks a part of that WAL."}
	}
	return done, nil
}
