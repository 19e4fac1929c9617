// This file copies the old database into the new one.

package replicate

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/pgloader"
)

// copier makes the copies of one run, and remembers what the first has taught it.
type copier struct {
	*newDatabase
	secondWay bool     // secondWay is true once the server has refused a plain copy.
	warned    []string // warned lists what the copies have warned of.
}

func (c *copier) rehearse(ctx context.Context) error {
	c.Progress("%s: rehearsing the copy", c.Environment)
	refused, err := c.createDatabase(ctx)
	if err != nil {
		return err
	}
	for _, setting := range refused {
		c.Note("warning: the new database does not get the setting %s", setting)
	}
	if err := c.copyRows(ctx, false); err != nil {
		return fmt.Errorf("the rehearsal has failed: %w", err)
	}
	return nil
}

func (c *copier) emptyDatabase(ctx context.Context) error {
	_, err := c.createDatabase(ctx) // The rehearsal has named the refused settings.
	return err
}

// copyRows copies the database into the empty one on the new server. If that needs the loader's second way, it
// empties the database again, and later copies take that way at once.
func (c *copier) copyRows(ctx context.Context, isFinal bool) error {
	lines, err := c.runCopy(ctx, isFinal)
	if err == nil && slices.Equal(lines, []string{"again"}) {
		c.secondWay = true
		if err = c.emptyDatabase(ctx); err == nil {
			lines, err = c.runCopy(ctx, isFinal)
		}
	}
	if err != nil {
		return err
	}
	for _, warning := range lines[:len(lines)-1] {
		if !slices.Contains(c.warned, warning) {
			c.warned = append(c.warned, warning)
			c.Note("warning: %s", warning)
		}
	}
	return nil
}

// runCopy runs copy.sh, and returns the lines of its output.
func (c *copier) runCopy(ctx context.Context, isFinal bool) ([]string, error) {
	f := c.plan.facts
	input := c.password + "\n" + c.plan.urls[c.Environment][urlSecret] + "\n" + c.target.authority
	flags := []string{f.source.Database}
	provesDump := !isFinal && f.server.Major <= f.source.Major
	for _, flag := range []bool{isFinal, !c.WithoutRoles, c.secondWay, provesDump} {
		flags = append(flags, strconv.FormatBool(flag))
	}
	out, err := c.old.runScript(ctx, pgloader.Script(), "copy", input, append(flags, c.plan.Name)...)
	return strings.Split(strings.TrimSpace(out), "\n"), err
}

func (c *copier) copyFinally(ctx context.Context) error {
	c.Progress("%s: copying", c.Environment)
	if err := c.copyRows(ctx, true); err != nil {
		return fmt.Errorf("the copy has failed: %w", err)
	}
	return nil
}
