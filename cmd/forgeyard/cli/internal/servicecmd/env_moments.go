// This file implements env restore --at, and what the other commands say about the log of a PostgreSQL.

package servicecmd

import (
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/typedtime"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// setMoment makes a request restore the time of --at, unless that is "".
func setMoment(in *model.RestoreRequest, at string) error {
	if at == "" {
		return nil
	}
	if in.Snapshot != "" {
		return shell.Usagef("quote a time that has a space, as in --at '2027-01-05 14:39'",
			"give either a snapshot or --at, but %.40q is there too", in.Snapshot)
	}
	reader := typedtime.Local()
	t, err := reader.Read(at)
	switch {
	case err != nil:
		return shell.Usagef("nothing was changed", "--at: %v", err)
	case t.IsDay:
		return shell.Usagef("add a time of that day, as in --at '2027-01-05 14:39'", "--at: %.60q is a whole day", at)
	case t.After(reader.Now):
		return shell.Usagef("add its date or its zone", "--at: %s has not come yet", typedtime.Describe(t.Time))
	}
	in.Snapshot = model.Moment{Time: t.Truncate(time.Microsecond)}.ID()
	return nil
}

// logFacts returns the lines of the status about the log, which may be nil.
func logFacts(log *model.LogStatus) [][2]string {
	if log == nil {
		return nil
	}
	facts := [][2]string{{"continuous", log.Summary(shell.Stamp)}, {"any moment", log.Restorable(shell.Stamp)}}
	if log.DayBytes > 0 {
		facts = append(facts, [2]string{"journal", "about " + render.Bytes(log.DayBytes) + " in the last day"})
	}
	return facts
}
