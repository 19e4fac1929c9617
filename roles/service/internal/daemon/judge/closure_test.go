// This file tests which closed sites are failures.

package judge

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestSiteThatWaitsForSomebodyToOpenItIsAFailure(t *testing.T) {
	undoing := func(p model.UndoProgress) record.Environment {
		var e record.Environment
		e.Undo = &record.Undo{UndoPlan: model.UndoPlan{Progress: &p}}
		return e
	}
	for name, c := range map[string]struct {
		record.Environment
		advice string
	}{
		"a maintenance":    {record.Environment{Maintenance: &model.Maintenance{}}, ""},
		"a database moves": {record.Environment{Maintenance: &model.Maintenance{Moves: "db/a"}}, "env replicate db/a"},
		"the fleet moves":  {record.Environment{Maintenance: &model.Maintenance{MovesFleet: true}}, "backup --last"},

		"an undo in progress":         {undoing(model.UndoProgress{Closed: true}), ""},
		"an undo that failed early":   {undoing(model.UndoProgress{Failure: "no disk"}), ""},
		"an undo that failed, closed": {undoing(model.UndoProgress{Closed: true, Failure: "no disk"}), "env undo"},
	} {
		var j Judgement
		Place{Environment: &c.Environment}.judgeClosure(&j)
		found := Summary(j.Problems).Findings()
		if c.advice == "" {
			require.Empty(t, found, name)
			continue
		}
		require.Len(t, found, 1, name)
		require.Equal(t, failure, found[0].Severity, name)
		require.Contains(t, found[0].Fix, c.advice, name)
	}
}
