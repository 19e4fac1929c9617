// This file reads what belongs to a database's server and not to its data, so that a restore can keep it.

package restore

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// sequenceLimit is how long a restore waits for the sequences of a server whose port it has closed.
const sequenceLimit = 20 * time.Second

// serverState is what survives a restore.
type serverState struct {
	passwords passwords
	settings  []byte // see dumps.ListSettings; nil if the restored data has the newest
	// awaitsSequences is true until the positions of the sequences have been read. They change with every write,
	// so that is the last thing that the old server does.
	awaitsSequences bool
	sequences       []byte
}

// A serverReader asks the server that a restore replaces.
type serverReader func(context.Context) (serverState, error)

// readEarly starts to ask a server now. The returned reader takes those answers unless they are no longer fresh.
func readEarly(ctx context.Context, read serverReader) (_ serverReader, stop func()) {
	const fresh = 5 * time.Second
	ctx, cancel := context.WithCancel(ctx)
	var early serverState
	var answered time.Time
	result := tasks.Async(func() (err error) {
		early, err = read(ctx)
		answered = time.Now()
		return err
	})
	await := sync.OnceValue(func() error { return <-result })
	return func(ctx context.Context) (serverState, error) {
		if await() == nil && time.Since(answered) < fresh {
			return early, nil
		}
		return read(ctx)
	}, func() { cancel(); _ = await() }
}

func (r *Restores) serverReader(o wire.Rollout, chosen Choice, running *model.Revision) serverReader {
	return func(ctx context.Context) (serverState, error) { return r.readServer(ctx, o, chosen, running) }
}

// settingsReader asks the running server only for its settings.
func (r *Restores) settingsReader(running model.Revision) serverReader {
	return func(ctx context.Context) (s serverState, err error) {
		s.settings, err = r.Ask(ctx, running, dumps.ListSettings(), nil, workspace.AskLimit)
		return s, err
	}
}

// readServer asks the running server, or else the newest dump. `running` is the server's revision, or nil.
func (r *Restores) readServer(
	ctx context.Context, o wire.Rollout, chosen Choice, running *model.Revision,
) (s serverState, err error) {
	if o.Restore.Move || !dumps.HasPasswords(o.Candidate.Revision.Service) {
		return s, nil
	}
	var settings []byte
	listed := tasks.Async(func() (err error) {
		if running != nil {
			settings, err = r.Ask(ctx, *running, dumps.ListSettings(), nil, workspace.AskLimit)
		}
		return err
	})
	s, err = r.readPasswords(ctx, o, chosen, running)
	unlisted := <-listed
	if err != nil {
		return s, err
	}
	s.awaitsSequences = s.passwords.source == dumps.FromServer
	if s.passwords.source == dumps.FromSecret && o.Restore.Target().IsMoment() {
		s.settings = []byte{} // A copy gets no setting of its original, such as the command that fills an archive.
	}
	if running == nil || s.passwords.source == dumps.FromSnapshot {
		return s, nil
	}
	if unlisted != nil {
		r.Output.Note(running.Version, "the server cannot list the settings of ALTER SYSTEM: "+unlisted.Error())
		return s, nil
	}
	s.settings = settings
	return s, nil
}

// writeSettings gives a restored server the settings of the one that it replaces, or else those that its own dump has
// recorded. They take effect at its next start. It returns the path of their file if there are any.
func writeSettings(
	ctx context.Context, w workspace.Workspace, rev model.Revision, s serverState, scope dumps.Scope,
) (file string, err error) {
	if s.settings == nil && s.passwords.source != dumps.FromSnapshot {
		return "", nil
	}
	write := dumps.WriteSettings(rev.Service, s.settings != nil, scope)
	said, err := w.Ask(ctx, rev, write, s.settings, workspace.AskLimit)
	if err != nil {
		return "", fmt.Errorf("the settings of ALTER SYSTEM cannot be kept: %w", err)
	}
	return strings.TrimSpace(string(said)), nil
}

// AwaitsSequences reports whether ReadSequences must be called before the service stops. The Replacement may be nil.
func (p *Replacement) AwaitsSequences() bool { return p != nil && p.server.awaitsSequences }

// ReadSequences returns p with the positions of the running server's sequences. It ends the server's connections, so
// the caller must have closed its port. `running` is its revision, or nil if it no longer runs.
func (r *Restores) ReadSequences(ctx context.Context, p Replacement, running *model.Revision) *Replacement {
	p.server.awaitsSequences = false
	if running == nil {
		return &p
	}
	var err error
	p.server.sequences, err = r.Ask(ctx, *running, dumps.ListSequences(), nil, sequenceLimit)
	if err != nil {
		p.warn("the old server has not listed its sequences, so new rows may get the numbers of discarded ones: " +
			strings.Join(strings.Fields(err.Error()), " "))
	}
	return &p
}

// advanceSequences moves the sequences of the restored server to where ReadSequences has found them.
func (r *Restores) advanceSequences(ctx context.Context, rev model.Revision, p *Replacement) error {
	if len(p.server.sequences) == 0 {
		return nil
	}
	said, err := r.Ask(ctx, rev, dumps.AdvanceSequences(rev.Service), p.server.sequences, workspace.AskLimit)
	if err != nil {
		return fmt.Errorf("the sequences cannot be moved to where they were: %w", err)
	}
	p.warn(string(said))
	return nil
}
