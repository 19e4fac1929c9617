// This file handles incomplete backup snapshots, which lack some files. restic tags every snapshot as complete
// before it knows the result, so the tag must be corrected afterwards. The correction can fail, so the host
// remembers the snapshot's id until the repository shows the new tag. The alternative is to tag a snapshot only
// after it has succeeded. But then every backup would wait for an exclusive lock, even while its service is stopped.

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
	if err != nil { // Tag the snapshot as incomplete even if its ID could not be saved locally, for example on a full disk.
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

// retag tags the given backups as incomplete. It then lists the backups to verify the change, because
// restic only warns if it cannot find or change one.
func (c Client) retag(ctx context.Context, ids []string) error {
	said, err := c.run(ctx, Call{Args: append([]string{"tag", "--remove", completeTag, "--add", partialTag}, ids...)})
	if err != nil {
		return err
	}
	tagged, err := c.listByTags(ctx)
	for _, s := range slices.Concat(tagged.Complete, tagged.Interim) {
		if slices.ContainsFunc(ids, s.Is) {
			return fmt.Errorf("restic has not changed the snapshot's tag: %s", said.last)
		}
	}
	return err
}
