// This file runs the shipper of a PostgreSQL's WAL, or of the journal of files, beside the service, and stores its
// state.

package backup

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/guard"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// baseLate is the age from which the host asks for a base by itself. A backup takes one from pglog.BaseEvery on.
const baseLate = 25 * time.Hour

// walState is the content of log.json, which is a stored format.
type walState struct {
	Repository string `json:"repository,omitempty"`
	pglog.State
}

// WAL ships the WAL of one environment. Only the environment's loop calls Load, Follow, Advance, NoteSwap, Settle,
// Report and Close. The other methods are safe for concurrent use.
type WAL struct {
	workspace.Workspace
	shipper *pglog.Shipper
	hasSlot atomic.Bool // whether log.json exists, which it does until the last slot is dropped
	// isJournal is true if the last source was a journal, which has no slot and does not outlast the keeper.
	isJournal atomic.Bool

	learning sync.Mutex // held while the file of the relations is used

	stored string        // the repository of the history that was loaded or last ordered
	source *pglog.Source // that of the last instance that has served
	dueAt  time.Time

	mu        sync.Mutex // is never held during a call of the shipper
	ordered   string     // the repository of the order, or ""
	isServing bool       // whether a server runs on the live volumes
	replaced  replacedWAL
	switched  *recordedSwitch // nil unless a restore has yet to go live or be reverted
}

// replacedWAL is the shipment of the data that a restore has replaced.
type replacedWAL struct {
	rollout  string
	shipment *pglog.Shipment // nil if that WAL cannot restore the data
}

// NewWAL returns a WAL that ships nothing yet.
func NewWAL(w workspace.Workspace, repositories *repository.Opener) *WAL {
	l := &WAL{Workspace: w}
	l.shipper = &pglog.Shipper{
		Changed: w.Loop.Wake, Save: l.save, Released: l.forgetSlot, Logger: w.Logger,
		Open: func(ctx context.Context) (pglog.Store, error) { return repositories.OpenOwnWAL(ctx, l.repository()) },
		Free: func() (int64, error) { return w.Machine.DiskFree(w.Folder.Volumes()) },
	}
	repositories.FoundGaps = l.shipper.NoteGaps
	return l
}

// Load reads the state that an earlier keeper has stored.
func (l *WAL) Load() {
	text, err := os.ReadFile(l.Folder.Log())
	l.hasSlot.Store(err == nil)
	var state walState
	if json.Unmarshal(text, &state) == nil { // Otherwise a new history begins.
		l.stored = state.Repository
		l.shipper.Resume(state.State)
	}
}

func (l *WAL) save(s pglog.State) error {
	if l.isJournal.Load() && !l.hasSlot.Load() {
		return nil
	}
	state := walState{State: s}
	if s.History.ID != "" {
		state.Repository = l.repository()
	}
	text, _ := json.Marshal(state) // Marshal cannot fail for strings, numbers and the present time.
	err := errors.Join(os.MkdirAll(l.Folder.Restic(), 0o700), atomicfile.Write(l.Folder.Log(), text, 0o600))
	if err == nil {
		l.hasSlot.Store(true)
	}
	return err
}

func (l *WAL) forgetSlot() {
	if os.Remove(l.Folder.Log()) == nil {
		l.hasSlot.Store(false)
	}
}

func (l *WAL) repository() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ordered
}

// IsOrdered reports whether the host is to store a WAL or a journal.
func (l *WAL) IsOrdered() bool { return l.repository() != "" }

// Follow takes the repository that an order names, or "".
func (l *WAL) Follow(address string) {
	switch address {
	case l.stored:
	case "":
		l.shipper.Reset()
	default:
		l.shipper.ChangeStore()
	}
	l.stored = address
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ordered = address
}

// Advance follows the service. The receiver outlasts a shutdown of the server, which waits for it.
func (l *WAL) Advance(f guard.Facts, mayServe bool) {
	mayRun := mayServe && f.Base != nil
	if !f.Stopped && !mayRun {
		return
	}
	// A journal goes on while the service restarts, because a migration or a task may write meanwhile.
	keepsJournal := mayRun && f.Base.Revision.Service.HasJournal() && l.repository() != ""
	l.mu.Lock()
	l.isServing = !f.Stopped || keepsJournal
	l.mu.Unlock()
	switch {
	case keepsJournal:
		l.isJournal.Store(true)
		l.shipper.Serve(journalOf(l.Workspace, f.Base.Revision))
	case f.Stopped || !l.hasSlot.Load() && !(f.Base.Revision.Service.HasLog() && f.Base.Revision.External == nil):
		l.shipper.Serve(nil)
	default:
		l.isJournal.Store(false)
		l.shipper.Serve(l.sourceOf(f.Base))
	}
}

func (l *WAL) sourceOf(i *wire.Instance) *pglog.Source {
	image := repository.ImageDigest(i.Revision)
	if l.source != nil && l.source.ID == i.ID && l.source.Image == image {
		return l.source
	}
	server, err := l.Server(i.Revision)
	if err != nil {
		l.Logger.Error("cannot ship the WAL", "err", err)
		return nil
	}
	l.source = &pglog.Source{ID: i.ID, Server: server, Image: image}
	return l.source
}

// Close stops the shipper. The service has exited by then.
func (l *WAL) Close() { l.shipper.Close() }

// Keeps reports whether the host is to store the WAL of its running server in a repository.
func (l *WAL) Keeps(b model.Backup) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ordered == b.Repository && l.isServing
}

// Running returns the shipment of a history that has a base backup.
func (l *WAL) Running() (*pglog.Shipment, error) { return l.shipper.Running() }

// HasAllData reports whether the WAL can stand in for a backup of the data that a restore is about to replace.
func (l *WAL) HasAllData(ctx context.Context) bool {
	shipment, err := l.Running()
	if err != nil || l.shipper.Progress().HasGap || shipment.History().IsJournal {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, workspace.AskLimit)
	defer cancel()
	tables, err := shipment.Server().Unlogged(ctx)
	return err == nil && len(tables) == 0
}

// NoteSwap is called before a restore replaces volumes for which HasAllData was true.
func (l *WAL) NoteSwap(rollout string) {
	replaced := replacedWAL{rollout, l.shipper.Last()}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replaced = replaced
}

// replacedBy returns the end of the WAL that has all the data which a restore has replaced.
func (l *WAL) replacedBy(rollout string) (_ restorepoint.Moment, found bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.replaced.rollout != rollout || l.replaced.shipment == nil {
		return restorepoint.Moment{}, false
	}
	status := l.replaced.shipment.Status()
	history := l.replaced.shipment.History().ID
	return restorepoint.Moment{History: history, Position: uint64(status.Stored)}, status.Closed
}

// Report returns nil unless the host is ordered to store the WAL.
func (l *WAL) Report() *wire.LogReport {
	if l.repository() == "" {
		return nil
	}
	p := l.shipper.Progress()
	r := &wire.LogReport{History: p.History, Current: p.Current, BaseProblem: p.BaseProblem, SlotProblem: p.SlotProblem}
	r.Gaps, r.DayBytes = p.Gaps, roughly(p.DayBytes)
	for _, d := range p.Delays {
		r.Delays = append(r.Delays, model.Delay{
			Path: d.Path, IsDatabase: d.IsDatabase, Every: model.Duration(d.Every), Problem: d.Problem,
		})
	}
	r.Unlogged = slices.Clone(p.Unlogged[:min(len(p.Unlogged), wire.MaxUnlogged)])
	if !r.Current {
		r.SafeUntil, r.BehindSince, r.Problem = p.SafeUntil, p.BehindSince, p.Problem
	}
	switch isDue, retryAt := l.shipper.IsBaseDue(baseLate); {
	case !l.isServing || !isDue:
		l.dueAt = time.Time{}
	case !l.Loop.Due(retryAt):
	case l.dueAt.Before(retryAt) || time.Since(l.dueAt) >= pglog.BaseRetry:
		l.dueAt = time.Now().UTC()
	}
	r.BaseDue = l.dueAt
	if l.isServing {
		l.Loop.WakeAt(time.Now().Add(workspace.SurveyEvery))
	}
	return r
}

// Mark returns a moment that the bucket has, after every commit or change so far. A replay returns the note.
func Mark(ctx context.Context, shipment *pglog.Shipment, note string) (restorepoint.Moment, error) {
	position, err := shipment.Mark(ctx, note)
	return restorepoint.Moment{History: shipment.History().ID, Position: uint64(position)}, err
}
