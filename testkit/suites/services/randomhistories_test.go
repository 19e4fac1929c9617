// This file draws histories of what a team does and suffers, runs them through the real commands, and checks four invariants after each step.

package services

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// deed is something that the team does.
type deed string

const (
	shipSound    deed = "ship"
	shipHarmful  deed = "ship-harmful"
	shipCrashing deed = "ship-crashing"
	shipDying    deed = "ship-dying"
	shipHalfway  deed = "ship-halfway"
	shipOlder    deed = "ship-older-branch" // its files lack the volume and the protection
	shipEdited   deed = "ship-edited"       // the last service.yaml, with one more line
	shipAgain    deed = "ship-again"        // the last job
	setVariable  deed = "set-variable"
	rollBack     deed = "roll-back"
	undoNewest   deed = "undo"
	undoFurther  deed = "undo-to"
	cancelUndo   deed = "cancel-undo"
	takeBackup   deed = "back-up"
	restoreData  deed = "restore"
	followAdvice deed = "follow-advice"
)

// deeds lists each deed as often as it should be drawn.
var deeds = []deed{
	shipSound, shipSound, shipHarmful, shipCrashing, shipDying, shipHalfway, shipOlder, shipEdited, shipEdited, shipAgain, setVariable,
	rollBack, undoNewest, undoNewest, undoNewest, undoNewest, undoFurther, cancelUndo, takeBackup, restoreData, restoreData, followAdvice,
}

// event is one step of a history.
type event struct {
	deed   deed
	choice int  // selects a snapshot or a version
	killAt int  // the request after which the command is killed, or 0
	repeat bool // whether a killed command is repeated
}

// drawHistory draws a number for each event. Zero stands for no event, so that shrinking deletes events. The others seed a
// uniform choice, because rapid prefers small numbers.
func drawHistory(t *rapid.T) (events []event) {
	const length = 14
	for i, n := range rapid.SliceOfN(rapid.Uint32(), length, length).Draw(t, "events") {
		random := rand.New(rand.NewPCG(uint64(n), uint64(i)))
		e := event{deed: deeds[random.IntN(len(deeds))], choice: random.IntN(4)}
		if random.IntN(4) == 0 {
			e.killAt, e.repeat = 1+random.IntN(6), random.IntN(2) == 0
		}
		if n != 0 {
			events = append(events, e)
		}
	}
	return events
}

func TestRandomHistoriesOfAnEnvironmentLoseNothing(t *testing.T) {
	sample.Long(t)
	sample.Seeded(t, 4, 40)
	// Shrinking tries hundreds of numbers for each event, and a history takes seconds. So it runs only those that
	// omit events of the last failure, and each of them once.
	var failed []event
	violations := map[string]string{}
	rapid.Check(t, func(drawn *rapid.T) {
		events := drawHistory(drawn)
		history := fmt.Sprint(events)
		if _, known := violations[history]; !known && (failed == nil || isSubsequence(events, failed)) {
			violations[history] = "the simulation has failed"
			t.Run(fmt.Sprint(len(violations)), func(t *testing.T) {
				runWorld(t, 1, func(*config.Config) {}, func(_ *testing.T, w *world) { violations[history] = live(w, events) })
			})
			if violations[history] != "" {
				failed = events
			}
		}
		require.Empty(drawn, violations[history], history)
	})
}

func isSubsequence(part, whole []event) bool {
	for _, e := range whole {
		if len(part) > 0 && part[0] == e {
			part = part[1:]
		}
	}
	return len(part) == 0
}

// chronicle runs a history, and remembers what the commands have said.
type chronicle struct {
	*shop
	transcript []string
	violation  string

	lastKind           versionKind
	lastImage          string
	lastJob            []string
	mode               string    // the variable's value, or "" if a rollback or a kill has left it open
	mayLoseSince       time.Time // the start of the loss that an unfinished command has announced
	takenBack, wasLive []string
	warned             bool       // whether the team knows that code and data do not fit
	advice             [][]string // the commands that were last advised
}

var (
	announcedLoss = regexp.MustCompile(`discards every write to \S+ since ([\dT:-]+Z)`)
	announcedUndo = regexp.MustCompile(`(?m)^this takes back the migration of (.*), and runs`)
	commandAdvice = regexp.MustCompile(`(?m)forgeyard (env (?:undo|deploy|rollback|maintenance off) [^;()\n]*)$`)
)

// advisedCommands returns the commands in an output that change something.
func advisedCommands(out string) (commands [][]string) {
	for _, m := range commandAdvice.FindAllStringSubmatch(out, -1) {
		commands = append(commands, strings.Fields(m[1]))
	}
	return commands
}

// live runs a history. It returns the first violation of an invariant with the commands that led to it, or "".
func live(w *world, events []event) string {
	c := &chronicle{shop: w.openShop(), lastKind: sound, lastImage: "sound1", wasLive: []string{"sound1"}}
	require.NoError(w.t, os.WriteFile(filepath.Join(c.web.Dir(), "environments", storefront, "volumes/uploads/photo"), nil, 0o600))
	for _, e := range append(slices.Clip(events), event{deed: followAdvice}) {
		if e.deed == followAdvice {
			c.recover()
		} else if args := c.command(e); c.run(e.killAt, args) && e.repeat {
			c.run(0, args)
		}
		if c.violation != "" {
			return c.violation + "\n" + strings.Join(c.transcript, "\n")
		}
	}
	return ""
}

func (c *chronicle) violates(format string, args ...any) {
	if c.violation == "" {
		c.violation = fmt.Sprintf(format, args...)
	}
}

func (c *chronicle) command(e event) []string {
	kinds := map[deed]versionKind{shipSound: sound, shipHarmful: harmful, shipCrashing: notStarting, shipDying: failsWatch, shipHalfway: breaksOff}
	switch e.deed {
	case shipOlder:
		name, _ := c.version(sound)
		return append(c.job(name, strings.Replace(serviceFile(sound, name), shopVolume, "", 1)), "--settings", c.settings(""))
	case shipEdited, shipAgain:
		if e.deed == shipEdited || c.lastJob == nil {
			name, _ := c.version(c.lastKind)
			c.addCopy(name, c.lastImage)
			c.lastJob = c.job(name, serviceFile(c.lastKind, c.lastImage)+"# "+name)
		}
		return c.lastJob
	case setVariable:
		return []string{"env", "var", "set", storefront, fmt.Sprint("MODE=", len(c.transcript)), "--wait-for-watch"}
	case rollBack:
		return []string{"env", "rollback", storefront, "--wait"}
	case undoNewest:
		return undo()
	case undoFurther:
		return undo("--to", c.wasLive[e.choice%len(c.wasLive)])
	case cancelUndo:
		return undo("--cancel")
	case takeBackup:
		return []string{"env", "backup", production}
	case restoreData:
		var list model.SnapshotList
		c.via.Call(http.MethodGet, envPath+"/snapshots", nil, &list)
		return []string{"env", "restore", production, list.Snapshots[e.choice%len(list.Snapshots)].ID, "--yes"}
	}
	c.lastKind = kinds[e.deed]
	c.lastImage, c.lastJob = c.version(c.lastKind)
	return c.lastJob
}

// settle waits until nothing more happens without the team.
func (c *chronicle) settle() {
	<-time.After(2 * time.Second)
	c.Await("the fleet is at rest", func() bool {
		moving := func(h model.HostStatus) bool { return h.Watching || h.Rejected != "" }
		const undoingSQL = `SELECT count(*) FROM forge.environments WHERE undo->'progress' ? 'phase'
			AND (NOT undo->'progress' ? 'failure' OR undo->'progress'->>'phase' IN ('abort', 'resume'))`
		if c.count(undoingSQL) > 0 {
			return false
		}
		return c.count(`SELECT count(*) FROM forge.commands WHERE finished_at IS NULL`) == 0 && !slices.ContainsFunc(c.status().Hosts, moving) &&
			c.count(`SELECT count(*) FROM forge.rollouts WHERE finished_at IS NULL AND progress->>'phase' IS DISTINCT FROM 'hold'`) == 0
	})
	<-time.After(time.Second)
}

// run runs one command, and checks the first three invariants.
func (c *chronicle) run(killAt int, args []string) (killed bool) {
	schema, migrations := c.schema(), len(c.migrations())
	_, served := c.front()
	resumes := c.status().Undoing != ""
	code, out, killed := c.killedAfter(killAt, args...)
	c.settle()
	c.transcript = append(c.transcript, fmt.Sprintf("$ forgeyard %s # exit %d\n%s", strings.Join(args, " "), code, out))
	c.advice = advisedCommands(out)
	c.checkOrders(args, out, schema, resumes)

	status, version := c.front()
	changed := version != served || c.schema() != schema
	if changed {
		c.warned = false
	}
	c.warned = c.warned || strings.Contains(out, "may not fit") || changed && code != 0
	if code == 0 && status == http.StatusOK && c.codeOf(version) != c.schema() && !c.warned {
		c.violates("%s serves on the schema of %q, and no command has said so", version, c.schema())
	}
	if status == http.StatusOK && !slices.Contains(c.wasLive, version) {
		c.wasLive = append(c.wasLive, version)
	}
	started := c.migrations()[migrations:]
	if status == http.StatusOK && version != served {
		started = append(started, version)
	}
	c.checkNothingReturns(args, started)
	if m := announcedUndo.FindStringSubmatch(out); m != nil && (code == 0 || killed && changed) {
		c.takenBack = append(c.takenBack, strings.Split(m[1], " and ")...)
	}
	c.checkNothingIsGone(args, code)
	return killed
}

// checkOrders checks that only announced orders are lost, and that an undo announces no more than the newest migration needs.
func (c *chronicle) checkOrders(args []string, out, schema string, resumes bool) {
	if m := announcedLoss.FindStringSubmatch(out); m != nil && (args[1] == "undo" || args[1] == "restore") {
		since, err := time.Parse(time.RFC3339, m[1])
		require.NoError(c.t, err)
		since = c.dbClock.Virtual(since) // An undo's time comes from the database, and a restore's from the host.
		if c.mayLoseSince.IsZero() || since.Before(c.mayLoseSince) {
			c.mayLoseSince = since
		}
		if slices.Equal(args, undo()) && !resumes && since.Add(time.Second+dbclock.Step).Before(c.shipped[schema]) {
			c.violates("the undo of %s goes back to before that version was shipped", schema)
		}
	}
	limit := time.Now()
	if !c.mayLoseSince.IsZero() {
		limit = c.mayLoseSince
	}
	if lost := c.lostBefore(limit); len(lost) > 0 {
		c.violates("%d orders are lost unannounced", len(lost))
	}
	if c.status().Undoing == "" {
		c.mayLoseSince = time.Time{}
	}
}

// checkNothingReturns checks the versions that a command has migrated or started.
func (c *chronicle) checkNothingReturns(args, started []string) {
	for _, version := range started {
		if args[0] != "ship" && slices.Contains(args, version) || args[1] == "undo" {
			isSame := func(v string) bool { return c.codeOf(v) == c.codeOf(version) }
			c.takenBack = slices.DeleteFunc(c.takenBack, isSame)
		} else if slices.Contains(c.takenBack, version) || slices.Contains(c.takenBack, c.codeOf(version)) {
			c.violates("%s was undone, and has returned unasked", version)
		}
	}
}

func (c *chronicle) checkNothingIsGone(args []string, code int) {
	switch {
	case args[1] == "var" && code == 0:
		c.mode = strings.TrimPrefix(args[4], "MODE=")
	case args[1] == "var", args[1] == "rollback": // A rollback returns to the earlier variables.
		c.mode = ""
	}
	switch e, values := c.status(), c.web.Variables(storefront, "MODE"); {
	case e.Settings.Rollout.BackupFirst == nil:
		c.violates("rollout.backup_first is gone")
	case e.Data == nil || !slices.Contains(e.Data.Volumes, "uploads"):
		c.violates("the volume is gone")
	case c.mode != "" && len(values) > 0 && values[0] != c.mode:
		c.violates("the variable is %q instead of %q", values[0], c.mode)
	}
}

func (c *chronicle) works() bool {
	status, version := c.front()
	fits := c.codeOf(version) == c.schema()
	dies := strings.HasPrefix(version, string(failsWatch))
	return status == http.StatusOK && fits && !dies && c.status().Undoing == ""
}

// recover checks the fourth invariant. The team follows the last advice, unless that is to deploy a version that it knows to be bad.
// Without advice, it runs the command of the guide.
func (c *chronicle) recover() {
	const patience = 6
	knownBad := regexp.MustCompile(fmt.Sprintf("%s|%s|%s|--drop-volume", notStarting, failsWatch, breaksOff))
	for range patience {
		if c.works() || c.violation != "" {
			return
		}
		next := undo()
		if i := slices.IndexFunc(c.advice, func(args []string) bool { return !knownBad.MatchString(strings.Join(args, " ")) }); i >= 0 {
			if next = c.advice[i]; next[1] == "undo" {
				next = undo(next[3:]...)
			}
		}
		c.run(0, next)
	}
	if !c.works() {
		c.violates("the advice has not led to a working site in %d steps", patience)
	}
}
