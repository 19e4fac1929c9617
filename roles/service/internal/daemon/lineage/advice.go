// This file says why there can be no undo, and what to do instead.

package lineage

import (
	"fmt"
	"strings"
)

// explain returns the obstacle of a decision and the advice, or two empty strings.
func (h History) explain(d decision) (problem, advice string) {
	name := d.Environment
	seeHistory := "see: forgeyard env history " + name
	switch d.obstacle {
	case neverMigrated:
		return "no stored rollout of " + name + " has run a migration",
			"to go back to the previous code: forgeyard env rollback " + name
	case unknownContents:
		return "the data was restored from a snapshot whose migrations were not recorded", seeHistory
	case neverLive:
		return fmt.Sprintf("%.140s has never been live in %s", d.To, name), seeHistory
	case alreadyBefore:
		return "the data has already gone back to before the migration of " + d.To, seeHistory
	case onlyCodeIsNewer:
		return "the data has no migration that followed " + d.Version,
			fmt.Sprintf("to bring that code back: forgeyard env rollback %s --to %s --wait", name, d.Version)
	case dataIsBehind:
		return h.explainMismatch()
	case cameWithSnapshot:
		return "the migration of " + d.Undoes[0] +
			" came with a snapshot, and this fleet has no record of the backup before it", seeHistory
	case nothingFits:
		return "no stored version fits the data from before the migration of " + d.Undoes[0],
			fmt.Sprintf("to run the migration of %s on the present data: forgeyard env deploy %s %[1]s --wait",
				h.served().Version, name)
	case nothingWasLive:
		return "no stored version was live before the migration of " + d.Undoes[0], seeHistory
	case notBackedUp:
		return "no backup was taken before the migration of " + d.Undoes[0] + ", nor is there an earlier snapshot",
			h.byHand(d)
	case backedUpByTask:
		return fmt.Sprintf(
			"the backup before the migration of %s was made by the task %s of %s at %s, so only you can restore it",
			d.Undoes[0], d.backup.Task, d.backup.Environment, d.backup.At.UTC().Format("2006-01-02 15:04:05 UTC"),
		), h.byHand(d)
	case databaseAbandoned:
		return fmt.Sprintf(
			"the backup before the migration of %s is of %s, which is no longer under uses or rollout.backup_first",
			d.Undoes[0], d.backup.Environment,
		), h.byHand(d)
	case partlyBackedUp:
		return h.explainPartialBackup(d)
	}
	return "", ""
}

func (h History) explainPartialBackup(d decision) (problem, advice string) {
	var backedUp []string
	for _, b := range d.Backups {
		backedUp = append(backedUp, b.Environment)
	}
	stays := strings.Join(d.stays, " and ")
	problem = fmt.Sprintf("no backup of %s precedes the migration of %s, so its changes there would stay",
		stays, strings.Join(d.Undoes, " and "))
	return problem, fmt.Sprintf("if it has changed that data, repair it yourself first; to undo only the rest, write "+
		"rollout: {backup_first: [%s]} in the file of %s, and repeat the undo after: forgeyard env set FILE",
		strings.Join(backedUp, ", "), d.Environment)
}

func (h History) explainMismatch() (problem, advice string) {
	m := h.Mismatch()
	problem, ways := m.Explain(h.Settings.Name)
	if further, found := h.furtherUndo(); found && m.Undone && m.Fits == "" {
		return problem, fmt.Sprintf("ship a fix of %s, or take back the migration of %s too: "+
			"forgeyard env undo %s --to %s", m.Version, further.Undoes[0], further.Environment, further.To)
	}
	if m.TakenBack || m.Undone {
		return problem, ways[0]
	}
	return problem, ways[len(ways)-1]
}

// furtherUndo returns the shortest undo that is possible if a version is named.
func (h History) furtherUndo() (d decision, found bool) {
	i := h.lastLive(len(h.Runs), func(r Run) bool {
		d = h.decideUndo(r.Version)
		return !r.FailedWatch && d.obstacle == none && len(d.Undoes) > 0
	})
	return d, i >= 0
}

// byHand returns the advice for data that Forgeyard cannot restore. The harmful version stops first.
func (h History) byHand(d decision) string {
	return fmt.Sprintf("if the migration has harmed the data, stop the application with env stop, and restore that "+
		"data yourself; then start the old code: forgeyard env rollback %s --to %s --wait", d.Environment, d.Version)
}
