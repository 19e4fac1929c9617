// This file handles incomplete snapshots, which lack some files. restic tags a snapshot as complete before it knows the result, and
// changing the tag can fail, so the host keeps their ids until the repository shows the change. Tagging complete snapshots afterwards
// instead would make every backup wait for an exclusive lock, also while its service is stopped.

package restic

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// incompleteFile returns the path of the file that lists the ids of incomplete snapshots, one on each line.
func (c Client) incompleteFile() string { return filepath.Join(c.Dir, "incomplete") }

// incompleteIDs returns the incomplete snapshots that may still be tagged as complete.
func (c Client) incompleteIDs() ([]string, error) {
	text, err := os.ReadFile(c.incompleteFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return strings.Fields(string(text)), err
}

// markIncomplete records a snapshot as incomplete, so that it counts neither as the newest one nor towards retention.
func (c Client) markIncomplete(ctx context.Context, id string) error {
	ids, err := c.incompleteIDs()
	if err == nil {
		err = atomicfile.Write(c.incompleteFile(), []byte(strings.Join(append(ids, id), "\n")+"\n"), 0o600)
	}
	if err != nil { // Retag the snapshot even if its ID could not be saved, for example on a full disk.
		return errors.Join(err, c.retag(ctx, []string{id}))
	}
	return c.retagIncomplete(ctx)
}

// retagIncomplete corrects the tags of all snapshots that are known to be incomplete. It returns nil once none of them is tagged as complete.
func (c Client) retagIncomplete(ctx context.Context) error {
	ids, err := c.incompleteIDs()
	if err != nil || len(ids) == 0 {
		return err
	}
	if err := c.retag(ctx, ids); err != nil {
		return fmt.Errorf("an incomplete snapshot (%s) may still be tagged as complete: %w", strings.Join(ids, ", "), err)
	}
	return os.Remove(c.incompleteFile())
}

// retag tags snapshots as incomplete, and verifies the result. restic only prints a warning for a snapshot that it cannot change or find.
func (c Client) retag(ctx context.Context, ids []string) error {
	said, err := c.run(ctx, Call{Args: append([]string{"tag", "--remove", completeTag, "--add", partialTag}, ids...)})
	if err != nil {
		return err
	}
	tagged, err := c.listByTags(ctx)
	for _, s := range tagged.Complete {
		if slices.ContainsFunc(ids, s.Is) {
			return fmt.Errorf("restic has not changed the snapshot's tag: %s", said.last)
		}
	}
	return err
}
