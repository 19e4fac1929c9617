// This file compares two commits.

package git

import (
	"context"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/roles/source/model"
)

// Compare returns the commits that are in the history of only one of the two given commits, newest
// first. It stops at the given limit, and reports whether there are more.
func (c Commit) Compare(ctx context.Context, earlier Commit, most int) (list []model.ChangedCommit, more bool, err error) {
	out, err := c.run(ctx, c.mirror.command("log", "--left-right", "--max-count="+strconv.Itoa(most+1),
		"--format=%m%x00%H%x00%<(100,trunc)%an%x00%<(200,trunc)%s", earlier.ID+"..."+c.ID, "--"))
	for line := range strings.Lines(string(out)) {
		if f := strings.SplitN(line, "\x00", 4); len(f) == 4 {
			list = append(list, model.ChangedCommit{Commit: f[1], Author: strings.TrimSpace(f[2]), Title: strings.TrimSpace(f[3]), Removed: f[0] == "<"})
		}
	}
	return list[:min(len(list), most)], len(list) > most, err
}
