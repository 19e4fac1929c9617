// This file lists the steps of a move.

package replicate

import (
	"context"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
)

// stage says how far earlier runs have come, and so which steps remain.
type stage int

const (
	unmoved    stage = iota // The old server has the data.
	switched                // The new server has the data, and no application has its URL yet.
	inUse                   // The applications have their URLs.
	correcting              // They have not all started with those, and this run brings other options.
)

func (s *session) stageOf(p Plan) stage {
	switch {
	case !p.Switched:
		return unmoved
	case !s.record.InUse:
		return switched
	case s.AppOptions != "" && len(s.applications(s.record.Stopped)) > 0:
		return correcting
	}
	return inUse
}

func steps(db *newDatabase, sites *sites, result *Result) []operation.Step {
	p := db.plan
	copies, handover, finisher := &copier{newDatabase: db}, &handover{db, sites}, &finisher{db.session, sites, result}
	var steps operation.Steps
	add := func(name operation.Name, do func(context.Context) error) { steps.Add(name, p.Environment, do) }

	switch db.stageOf(p) {
	case unmoved:
		steps.AddIf(db.record.role == "", "create-role", p.Environment, db.createRole)
		add("set-password", db.setPassword)
		add("rehearse", copies.rehearse)
		add("empty-database", copies.emptyDatabase)
		add("record-intent", func(ctx context.Context) error { return sites.recordIntent(ctx, p) })
		add("close-site", func(ctx context.Context) error { return sites.closeSite(ctx, p) })
		add("stop-applications", func(ctx context.Context) error { return sites.stop(ctx, p.Stops) })
		add("close-server", func(ctx context.Context) error { return sites.closeServer(ctx, p) })
		add("copy", copies.copyFinally)
		add("stop-server", sites.stopServer)
		add("switch", handover.makeSwitch)
		add("store-urls", handover.storeURLs)
	case correcting:
		add("stop-applications", sites.stopAgain)
		fallthrough
	case switched:
		add("set-password", db.setPassword)
		add("store-urls", handover.storeURLs)
	case inUse:
	}
	add("start-applications", sites.startApplications)
	add("open-site", sites.openSite)
	add("start-backups", finisher.startBackups)
	steps.AddIf(p.Switched && len(p.Secrets) > 0, "correct-urls", p.Environment, handover.correctURLs)
	add("edit-file", finisher.editDatabaseFile)
	// The database needs its backup even if an application does not spread.
	steps = append(steps, operation.Step{Name: "spread", Do: finisher.spread, OnFailure: operation.Continue})
	add("back-up", finisher.backUp)
	add("drill", finisher.drill)
	return steps
}
