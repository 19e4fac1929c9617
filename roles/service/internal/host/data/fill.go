// This file has the ways in which a downloaded snapshot becomes the data of a service.

package data

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// loadLimit is only a last resort, because the coordinator ends a restore after backup.timeout.
	loadLimit = 24 * time.Hour
	// askLimit is how long a restore waits for the passwords of a server or a snapshot. Both may be broken.
	askLimit = time.Minute
	// maxAnswer limits the output that the keeper reads from a service's command, in bytes.
	maxAnswer = 4 << 20
)

// A filler makes a service's data of a snapshot that has been downloaded into its volumes.
type filler interface {
	// needsServer reports whether fill has work to do in a running service.
	needsServer() bool
	// fill returns a line for each thing that the user must know about the data. Its output goes to `last`.
	fill(ctx context.Context, r Restores, rev model.Revision, last *output.Tail) (warnings string, err error)
}

// fillerOf chooses the filler of a snapshot. That of a moment is known only after its download; see [laid].
func fillerOf(s model.Snapshot) filler {
	if s.Dump {
		return fromDump{s}
	}
	return fromFiles{}
}

// fromFiles fills nothing, because the snapshot's files are the data.
type fromFiles struct{}

func (fromFiles) needsServer() bool { return false }

func (fromFiles) fill(context.Context, Restores, model.Revision, *output.Tail) (string, error) {
	return "", nil
}

// fromDump loads a dump into a server that has started on empty volumes.
type fromDump struct{ snapshot model.Snapshot }

func (fromDump) needsServer() bool { return true }

func (f fromDump) fill(ctx context.Context, r Restores, rev model.Revision, last *output.Tail) (string, error) {
	if err := r.Runner.Run(ctx, rev, loadCommand(rev, dumps.Load(rev, f.snapshot), loadLimit), last); err != nil {
		return "", withOutput(fmt.Errorf("%s: %w", process.Load, err), last)
	}
	log := model.Command{Log: strings.Join(last.Lines(), "\n")}
	return strings.Join(log.Warnings(), "\n"), nil
}

// needsFill reports whether fillWithPasswords has anything to do.
func needsFill(f filler, p passwords) bool { return f.needsServer() || p.source != "" }

// fillWithPasswords fills the service that runs on the download, and sets its passwords.
func (r Restores) fillWithPasswords(ctx context.Context, rev model.Revision, p *Replacement, last *output.Tail) error {
	defer r.Slot.Preempt(ctx, "a restore")()
	warnings, err := p.filler.fill(ctx, r, rev, last)
	if err != nil {
		return err
	}
	p.warn(warnings)
	warnings, err = r.setPasswords(ctx, rev, p.Snapshot, p.server.passwords)
	p.warn(warnings)
	return err
}

// fillLate fills the service itself after the switch, while its port is closed.
func (r Restores) fillLate(ctx context.Context, rev model.Revision, p *Replacement, last *output.Tail) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r.Loop.Go(func() { r.watchSpace(ctx, cancel) })
	err := r.fillWithPasswords(ctx, rev, p, last)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		return err
	}
	given := p.server.settings != nil
	recorded := p.Snapshot.Dump && p.server.passwords.source == dumps.FromSnapshot
	if !given && !recorded {
		return nil
	}
	said, err := r.ask(ctx, rev, dumps.ReloadSettings(rev.Service, given), p.server.settings, askLimit)
	if err != nil {
		return fmt.Errorf("the settings of ALTER SYSTEM cannot be kept: %w", err)
	}
	p.warn(string(said))
	return nil
}

func loadCommand(rev model.Revision, argv []string, limit time.Duration) process.Command {
	return process.Command{Purpose: process.Load, Argv: argv, Until: time.Now().Add(limit + time.Duration(rev.Service.Drain)), Started: func() {}}
}

// ask runs a command of a revision with the given input, and returns its output. Neither reaches a log.
func (r *repositories) ask(ctx context.Context, rev model.Revision, argv []string, input []byte, limit time.Duration) ([]byte, error) {
	return r.askWith(ctx, rev, argv, process.Attachment{Input: bytes.NewReader(input)}, limit)
}

// feed runs a command that reads a large input, such as an archive.
func (r *repositories) feed(ctx context.Context, rev model.Revision, argv []string, input io.Reader) error {
	_, err := r.askWith(ctx, rev, argv, process.Attachment{Input: input, Bulk: true}, loadLimit)
	return err
}

func (r *repositories) askWith(
	ctx context.Context, rev model.Revision, argv []string, streams process.Attachment, limit time.Duration,
) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answer, complaint := tail.New(maxAnswer), tail.New(1000)
	c := loadCommand(rev, argv, limit)
	c.Isolated = true // Our scripts reach their server through its socket.
	streams.Output, streams.Errors = answer, complaint
	c.Copy, c.Attached = io.Discard, &streams
	if err := r.Runner.Run(ctx, rev, c, new(output.Tail)); err != nil {
		return nil, fmt.Errorf("%w: %s", err, bytes.TrimSpace(complaint.Bytes()))
	}
	return answer.Bytes(), nil
}
