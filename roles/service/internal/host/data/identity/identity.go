// Package identity finds out whether a database elsewhere is this fleet's, and whether its applications use it.
//
// The database's comment has an id with its environment, its fleet and that fleet's generation. After a recovery:
//
//	the database                                    then
//	has sessions of an application from elsewhere   refused: this is a rehearsal, or the old server lives
//	has the id of another owner or later generation refused
//	has tables and no id                            refused
//	is not the one that an application reaches      refused
//	has the id of a fleet that renews its mark      refused, and also if that mark cannot be read
//	has our id, or is empty                         accepted, and it gets this generation
//
// A user overrules the refusals by taking the database over. At other times a foreign id and a stray application
// are only reported, because a snapshot harms nobody. They refuse a restore and an undo, respectively, and the
// coordinator fails the backup if an application has the URL of another database.
//
// This file has those decisions.
package identity

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// watchTime is how long a recovery looks for sessions from elsewhere.
const watchTime = 10 * time.Second

// Dispute is the error of a check that has refused its task.
type Dispute string

func (d Dispute) Error() string { return string(d) }

// Run runs a command of a database beside a revision, and returns its output.
type Run func(ctx context.Context, rev model.Revision, db dumps.Database, argv []string) ([]byte, error)

// Check is one check of a database.
type Check struct {
	wire.IdentityCheck
	Owner    dumps.Owner // this environment, in this fleet
	Database dumps.Database
	Revision model.Revision
	Run      Run
	Log      io.Writer
	// OpenMarks returns [ErrNoMark] if the environment's repository cannot hold marks.
	OpenMarks func() (Marks, error)
}

// Look checks the database for a drill. It changes nothing, and refuses nothing.
func (c Check) Look(ctx context.Context) (*wire.IdentityReport, error) {
	found, err := c.inspect(ctx)
	if err != nil {
		return nil, err
	}
	report, err := c.report(ctx, found)
	report.Unrecorded, report.Held = nil, nil
	return &report, err
}

// BeforeBackup checks the database, and gives it its id. The marks are the migrations that the fleet takes it to have.
func (c Check) BeforeBackup(ctx context.Context, marks string) (*wire.IdentityReport, error) {
	found, report, err := c.judge(ctx)
	switch {
	case err != nil:
		return nil, err
	case c.Unjudged && !found.HasTables: // Its dump would become the snapshot that is restored.
		return nil, Dispute(fmt.Sprintf("the database has no tables since the recovery; to fill it, run: "+
			"forgeyard env restore %s --if-empty", c.Owner.Environment))
	case report.Foreign != "":
		c.warn("%s", report.ForeignProblem(c.Owner.Environment))
		return &report, nil
	}
	if c.RenewsMark {
		c.showPresence(ctx)
	}
	id := c.nextID(found)
	if report.Unrecorded == nil && id.Contents.Migrations != marks {
		id.Contents = model.Snapshot{Time: time.Now(), Migrations: marks}
	}
	if err = c.stamp(ctx, found, id); err != nil && !c.Unjudged {
		c.warn("%v", err)
		err = nil
	}
	return &report, err
}

// BeforeRestore checks the database, and gives it its id. It may return a report together with a [Dispute].
func (c Check) BeforeRestore(ctx context.Context) (*wire.IdentityReport, error) {
	found, report, err := c.judge(ctx)
	if err != nil {
		return nil, err
	}
	if c.TakeOver && found.MayStamp() {
		report.Foreign = ""
	}
	if refusal := report.Refusal(c.Owner.Environment, c.Undoing); refusal != "" {
		return &report, Dispute(refusal)
	}
	if err := c.stamp(ctx, found, c.nextID(found)); err != nil {
		return nil, err
	}
	return &report, nil
}

// judge inspects the database, and applies the rules of a recovery.
func (c Check) judge(ctx context.Context) (found dumps.Inspection, report wire.IdentityReport, err error) {
	if found, err = c.inspect(ctx); err != nil {
		return found, report, err
	}
	isStrict := c.Unjudged && !c.TakeOver
	if isStrict {
		if err := c.refuseSessions(ctx, found); err != nil {
			return found, report, err
		}
	}
	if report, err = c.report(ctx, found); err == nil && isStrict {
		err = c.refuseUnknown(found, report)
	}
	if err == nil && isStrict {
		err = c.refuseLivingOwner(ctx, dumps.ParseID(found.ID).Owner)
	}
	return found, report, err
}

func (c Check) inspect(ctx context.Context) (dumps.Inspection, error) {
	said, err := c.Run(ctx, c.Revision, c.Database, c.Database.Inspect())
	if err != nil {
		return dumps.Inspection{}, err
	}
	return dumps.ReadAnswer(said)
}

// refuseSessions returns a Dispute if something uses the database that no host of this fleet runs. An address cannot
// tell that, because a pooler or a NAT hides it.
func (c Check) refuseSessions(ctx context.Context, found dumps.Inspection) error {
	if found.Server.OID == 0 || c.runsApplication() {
		return nil
	}
	db := c.Database.Watching(c.logins())
	said, err := c.Run(ctx, c.Revision, db, db.Sessions(watchTime))
	session := strings.TrimSpace(string(said))
	if err != nil || session == "" {
		return err
	}
	return c.disputeAsRehearsal(
		"the database has a session of " + session + ", so this is a rehearsal or the old server still runs")
}

// runsApplication reports whether a host that uses the database has joined this fleet, which is then no rehearsal.
func (c Check) runsApplication() bool {
	return slices.ContainsFunc(c.Applications, func(a wire.Application) bool { return a.Runs })
}

func (c Check) disputeAsRehearsal(why string) Dispute {
	return Dispute(fmt.Sprintf("%s, and nothing that uses the database starts; to rehearse on a copy, create an empty "+
		"database, store its URL for each application, and run: forgeyard secret set %s --env %s --restart; if the "+
		"old server is off permanently, run instead: forgeyard env restore %[3]s --take-over",
		why, c.Revision.External.URLSecret, c.Owner.Environment))
}

func (c Check) refuseUnknown(found dumps.Inspection, report wire.IdentityReport) error {
	name := c.Owner.Environment
	if report.Foreign != "" {
		return Dispute(report.ForeignProblem(name))
	}
	if found.HasTables && dumps.ParseID(found.ID).Fleet == "" {
		return Dispute(fmt.Sprintf("the database %s has tables and no id, so it may not be the one that was backed "+
			"up; to restore the backup, store the URL of an empty one; to keep it as it is, run: "+
			"forgeyard env restore %s --take-over", c.Database.Login().Address(), name))
	}
	for _, stray := range report.Strays {
		if !stray.Unreachable { // A pooler of this fleet cannot answer before the database is accepted.
			return Dispute(fmt.Sprintf("%s; to start it all the same, run: forgeyard env restore %s --take-over",
				stray.Explain(name), name))
		}
	}
	return nil
}

func (c Check) report(ctx context.Context, found dumps.Inspection) (report wire.IdentityReport, err error) {
	id := dumps.ParseID(found.ID)
	report.Foreign = c.describeForeign(id.Owner)
	if c.isOfThisEnvironment(id.Owner) && id.Restore > c.LastRestore { // Ids sort by time.
		report.Unrecorded = &wire.UnrecordedRestore{Rollout: id.Restore, Contents: id.Contents}
	}
	for _, a := range c.Applications {
		if slices.Contains(c.Waiting(), a.Name) && (a.Renewed || report.Unrecorded != nil) {
			report.Held = append(report.Held, a.Name)
		}
	}
	report.Strays, err = c.findStrays(ctx, found.Server)
	return report, err
}

func (c Check) isOfThisEnvironment(o dumps.Owner) bool {
	return o.Fleet == c.Owner.Fleet && o.Environment == c.Owner.Environment
}

// describeForeign returns "" for no owner, and for this environment in this or an earlier generation.
func (c Check) describeForeign(o dumps.Owner) string {
	switch {
	case o.Fleet == "":
	case o.Fleet != c.Owner.Fleet:
		return fmt.Sprintf("%.140s of another fleet, %.64s", o.Environment, o.Fleet)
	case o.Environment != c.Owner.Environment:
		return fmt.Sprintf("the environment %.140s", o.Environment)
	case o.Generation > c.Owner.Generation:
		return fmt.Sprintf("a recovered copy of this fleet, of generation %d", o.Generation)
	}
	return ""
}

// nextID returns our id, with what the present one says about this environment's last restore.
func (c Check) nextID(found dumps.Inspection) dumps.ID {
	id := dumps.ParseID(found.ID)
	if !c.isOfThisEnvironment(id.Owner) {
		id = dumps.ID{}
	}
	id.Owner = c.Owner
	return id
}

// stamp writes an id if the role can. Otherwise it cannot restore the database either, which each backup says.
func (c Check) stamp(ctx context.Context, found dumps.Inspection, id dumps.ID) error {
	if !found.MayStamp() || found.ID == id.String() {
		return nil
	}
	db := c.Database.As(id)
	if _, err := c.Run(ctx, c.Revision, db, db.Stamp(found.ID)); err != nil {
		return fmt.Errorf("the fleet's id cannot be written into the database's comment: %w", err)
	}
	return nil
}

func (c Check) warn(format string, args ...any) {
	_, _ = fmt.Fprintf(c.Log, model.LogWarning+format+"\n", args...)
}
