// This file has the ways in which a downloaded snapshot becomes the data of a service.

package scratch

import (
	"context"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// A Filler makes a service's data of a snapshot that has been downloaded into its volumes.
type Filler interface {
	// NeedsServer reports whether Fill has work to do in a running service.
	NeedsServer() bool
	// Fill returns a line for each thing that the user must know about the data. Its output goes to `last`.
	Fill(ctx context.Context, w workspace.Workspace, rev model.Revision, last *output.Tail) (warnings string, err error)
}

// FillerOf chooses the filler of a snapshot.
func FillerOf(s model.Snapshot) Filler {
	if s.Dump {
		return FromDump{s}
	}
	return FromFiles{}
}

// FromFiles fills nothing, because the snapshot's files are the data.
type FromFiles struct{}

// NeedsServer implements Filler.
func (FromFiles) NeedsServer() bool { return false }

// Fill implements Filler.
func (FromFiles) Fill(context.Context, workspace.Workspace, model.Revision, *output.Tail) (string, error) {
	return "", nil
}

// FromDump loads a dump into a server that has started on empty volumes.
type FromDump struct{ Snapshot model.Snapshot }

// NeedsServer implements Filler.
func (FromDump) NeedsServer() bool { return true }

// Fill implements Filler.
func (f FromDump) Fill(
	ctx context.Context, w workspace.Workspace, rev model.Revision, last *output.Tail,
) (string, error) {
	load := workspace.Command(rev, dumps.Load(rev, f.Snapshot), workspace.LoadLimit)
	if err := w.Runner.Run(ctx, rev, load, last); err != nil {
		return "", workspace.WithOutput(fmt.Errorf("%s: %w", process.Load, err), last)
	}
	log := model.Command{Log: strings.Join(last.Lines(), "\n")}
	return strings.Join(log.Warnings(), "\n"), nil
}
