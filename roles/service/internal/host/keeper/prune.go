// Deleting the revisions and downloads that nothing needs any more.

package keeper

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// keptNothing is environment.kept after the host has left the environment.
const keptNothing = "-"

func (e *environment) prune() {
	if e.order == nil || e.jobs+e.retiring > 0 {
		return
	}
	e.pruneSecrets()
	keep := slices.Clone(e.Recent)
	for _, u := range e.units {
		keep = append(keep, u.Revision.ID)
	}
	for _, rev := range e.commandRevisions() {
		keep = append(keep, rev.ID)
	}
	if e.Activated != nil {
		keep = append(keep, e.Activated.ID)
	}
	if r := e.order.Rollout; r != nil {
		keep = append(keep, r.Candidate.Revision.ID)
	}
	if live := e.order.Live.Instance; live != nil {
		keep = append(keep, live.Revision.ID)
	}
	slices.Sort(keep)
	kept := keptNothing + strings.Join(slices.Compact(keep), " ")
	if kept == e.kept {
		return
	}
	e.kept = kept
	if e.Leaving {
		e.output.Remove()
	}
	e.pruneImages(keep)
	var doomed []string
	for _, dir := range []string{e.folder.revisions(), e.folder.staging()} {
		entries, _ := os.ReadDir(dir) // it may not exist
		for _, entry := range entries {
			if !slices.Contains(keep, entry.Name()) {
				doomed = append(doomed, filepath.Join(dir, entry.Name()))
			}
		}
	}
	// Renaming is quick, and frees the name for a stage that follows at once.
	for i, path := range doomed {
		if !strings.HasSuffix(path, ".old") {
			if doomed[i] = path + ".old"; os.Rename(path, doomed[i]) != nil {
				_ = os.RemoveAll(path) // a full disk may refuse a new name
			}
		}
	}
	if len(doomed) > 0 {
		e.startJob(func(context.Context) result {
			for _, path := range doomed {
				if err := os.RemoveAll(path); err != nil {
					e.log.Warn("cannot delete an old revision", "err", err)
				}
			}
			return result{}
		})
	}
}
