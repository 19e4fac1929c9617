// This file checks what must hold after each command of a random history.

package services

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
)

// observation is the state before a command.
type observation struct {
	open           bool
	served, schema string
	migrations     int
	plan           model.UndoPlan // what the command has announced, if it is an undo
	mishap         mishap
	overlaps       bool // whether the command follows an undo without waiting for it
}

// result is how a command has ended.
type result struct {
	args []string
	code int
	out  string
}

func (r result) command() string { return strings.Join(r.args, " ") }
func (r result) isCancel() bool  { return slices.Contains(r.args, "--cancel") }
func (r result) isUndo() bool    { return r.args[1] == "undo" && !r.isCancel() }

// observe also reads the plan of an undo, and so permits the loss that it announces.
func (c *chronicle) observe(args []string) observation {
	status, served := c.front()
	o := observation{open: status == http.StatusOK, served: served, schema: c.schema(), migrations: len(c.migrations())}
	if !(result{args: args}).isUndo() {
		return o
	}
	_, out := c.admin.try(c.t.Context(), append(slices.Clip(args), "--dry-run", "-o", "json")...)
	o.plan = decodeResult[model.UndoPlan](out)
	if o.plan.Environment != storefront || o.plan.Done {
		return o
	}
	for _, b := range o.plan.Backups {
		since := c.mayLose(b.At)
		tooFar := since.Add(time.Second + dbclock.Step).Before(c.shipped[o.schema])
		if slices.Contains(c.unbacked, o.schema) { // The plan must then say that it takes an earlier snapshot.
			tooFar = tooFar && !slices.Contains(o.plan.Scheduled, b.Environment)
		}
		if slices.Equal(args, undo()) && o.plan.Progress == nil && tooFar {
			c.violates("the undo of %s goes back to before that version was shipped", o.schema)
		}
	}
	return o
}

// noteRestore permits the loss that a restore has announced.
func (c *chronicle) noteRestore(r result) {
	if since, announced := announcedLoss(r.out); announced && r.args[1] == "restore" {
		c.mayLose(since)
	}
}

var lossAnnouncement = regexp.MustCompile(`discards every write to \S+ since (\S+Z)`)

// announcedLoss returns the time from which a command has said that it discards the writes.
func announcedLoss(out string) (since time.Time, found bool) {
	m := lossAnnouncement.FindStringSubmatch(out)
	if m == nil {
		return since, false
	}
	since, err := time.Parse(time.RFC3339, m[1])
	return since, err == nil
}

func (c *chronicle) mayLose(since time.Time) time.Time {
	// An undo's time comes from the database, and a restore's from the host.
	since = c.dbClock.Virtual(since.Truncate(time.Second))
	if c.mayLoseSince.IsZero() || since.Before(c.mayLoseSince) {
		c.mayLoseSince = since
	}
	return since
}

func (c *chronicle) check(before observation, r result) {
	c.checkOrders(r)
	c.checkSite(before, r)
	c.checkDamage(before.plan, r)
	c.checkTolerance(before, r)

	status, version := c.front()
	changed := version != before.served || c.schema() != before.schema
	if changed {
		c.warned = false
	}
	c.warned = c.warned || strings.Contains(r.out, "may not fit") || changed && r.code != 0
	if r.code == 0 && status == http.StatusOK && c.codeOf(version) != c.schema() && !c.warned {
		c.violates("%s serves on the schema of %q, and no command has said so", version, c.schema())
	}
	if status == http.StatusOK && !slices.Contains(c.wasLive, version) {
		c.wasLive = append(c.wasLive, version)
	}
	started := c.migrations()[before.migrations:]
	if status == http.StatusOK && version != before.served {
		started = append(started, version)
	}
	// Behind the maintenance page, no visitor sees the version that a command has asked for.
	if e := c.status(); r.code == 0 && e.Live != nil && slices.Contains(r.args, storefront) {
		if slices.Contains(r.args, e.Live.Version) {
			started = append(started, e.Live.Version)
		}
	}
	c.checkNothingReturns(r.args, started)
	c.noteUndos()
	c.checkNothingIsGone(r.args, r.code)
}

// checkOrders checks that only announced orders are lost, that none was taken after that announcement, and that a
// cancel which comes too late reports the loss.
func (c *chronicle) checkOrders(r result) {
	limit := time.Now()
	if !c.mayLoseSince.IsZero() {
		limit = c.mayLoseSince
	}
	if doomed := c.doomed(); len(doomed) > 0 && !c.hearsLate {
		c.violates("these writes were acknowledged during an undo or a restore, which has discarded them: %v", doomed)
	}
	unannounced, all := c.lost(limit)
	if len(unannounced) > 0 {
		c.violates("%d orders are lost unannounced", len(unannounced))
	}
	if r.isCancel() && all > 0 {
		if said := decodeResult[model.UndoPlan](r.out); said.Progress != nil && len(said.Losses()) == 0 {
			c.violates("the cancel has not said that %d orders are discarded", all)
		}
	}
	if c.status().Undoing == "" {
		c.mayLoseSince = time.Time{}
	}
}

var saysClosed = regexp.MustCompile(`site is closed|maintenance`)

// checkSite checks that no success hides a closed site, and that a mishap stops a command before the site closes.
func (c *chronicle) checkSite(before observation, r result) {
	status, _ := c.front()
	starts := slices.Contains([]string{storefront, "undo", "deploy", "rollback"}, r.args[1])
	concernsSite := starts && slices.Contains(r.args, storefront)
	if r.code == 0 && concernsSite && status != http.StatusOK && !saysClosed.MatchString(r.out) {
		c.violates("the site answers %d after a success, and the command has not said so", status)
	}
	if before.open && before.mishap != "" && r.code != 0 && c.closedFor() > 0 {
		c.violates("the site was closed for a command that could not succeed")
	}
	if before.open && r.isUndo() && r.code != 0 && before.mishap == "" && status != http.StatusOK {
		c.violates("an undo without a mishap has left the site closed")
	}
}

func (c *chronicle) checkDamage(plan model.UndoPlan, r result) {
	if !r.isUndo() || r.code != 0 || plan.Done {
		return
	}
	for _, version := range plan.Undoes {
		if strings.Contains(c.damage(plan.Environment), "<"+c.codeOf(version)+">") {
			c.violates("the undo has succeeded, but the damage of %s remains", version)
		}
	}
}

// checkTolerance checks that three machines outlast the fault of one, and leave nothing behind on the server.
func (c *chronicle) checkTolerance(before observation, r result) {
	canUndo := r.isUndo() && before.plan.Environment != "" && before.plan.Obstacle == ""
	mustSucceed := canUndo || r.args[1] == "restore" || r.args[1] == "backup"
	if before.mishap.isTolerated() && mustSucceed && r.code != 0 {
		c.violates("the command has not outlasted the mishap %s", before.mishap)
	}
	if before.mishap == rehearsal && replacesData(before, r) {
		c.violates("the command has replaced a database that a later generation had taken over")
	}
	if c.isElsewhere() && len(c.secondDatabases()) > 0 && c.status().Undoing == "" {
		c.violates("a second database is left on the server")
	}
}

func replacesData(before observation, r result) bool {
	return r.code == 0 && (r.args[1] == "restore" || r.isUndo() && !before.plan.Done)
}

// noteUndos records the versions of the undos that have replaced data since the last call.
func (c *chronicle) noteUndos() {
	var list model.UndoList
	c.via.Call(http.MethodGet, shopPath+"/undos", nil, &list)
	for _, u := range list.Undos {
		if len(u.Losses()) > 0 && !slices.Contains(c.seenUndos, u.Progress.ID) {
			c.seenUndos, c.takenBack = append(c.seenUndos, u.Progress.ID), append(c.takenBack, u.Undoes...)
		}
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
