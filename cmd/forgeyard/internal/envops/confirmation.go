// This file waits until the hosts have confirmed a change that needs no rollout, for commands that accept --absent.

package envops

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// AbsentLimit is how long a command waits for a host to connect again before it tells the user about --absent.
const AbsentLimit = 10 * time.Second

var errUnconfirmed = &access.Fault{Code: "FY-SVC-015", Message: "the change is stored, but a host has not confirmed it"}

// Confirmation is a wait for the hosts of an environment, after a change such as an access rule or a certificate.
type Confirmation struct {
	Environment string
	Change      string // Change names the change in messages.
	Absent      uint   // Absent is how many unavailable hosts may be left out.
	// Pending returns the hosts that have not confirmed the change.
	Pending func(service.Environment) []string
}

// AwaitingRules is the Pending of a change of the access rule or of maintenance.
func AwaitingRules(e service.Environment) []string { return e.AwaitingRules }

// Await polls the environment with read until its hosts have confirmed the change, and returns it.
func (c Confirmation) Await(
	ctx context.Context, read func(context.Context) (service.Environment, error), out Output,
) (e service.Environment, err error) {
	began := time.Now()
	err = out.Poll(ctx, c.Environment, func() (done bool, status string, err error) {
		if e, err = read(ctx); err != nil {
			return false, "", err
		}
		return c.judge(e, time.Since(began))
	})
	if leftOut := c.Pending(e); err == nil && len(leftOut) > 0 {
		out.Note("warning: these absent hosts may serve visitors as before until they connect again: %s",
			strings.Join(leftOut, ", "))
	}
	return e, err
}

func (c Confirmation) judge(e service.Environment, waited time.Duration) (done bool, status string, err error) {
	pending := c.Pending(e)
	available, away := SplitByAvailability(e, pending)
	// A host whose state is unknown may well serve visitors, so it is neither left out nor given up on.
	isUnknown := len(away) > 0 && HasUnknownHost(e)
	allAreAway := len(available) == 0 && !isUnknown
	switch {
	case allAreAway && uint(len(away)) <= c.Absent:
		return true, "", nil
	case allAreAway && waited > AbsentLimit:
		return false, "", errUnconfirmed.
			Because("%s is stored, but these hosts are absent or stopping, and may serve visitors as before: %s",
				c.Change, strings.Join(away, ", ")).
			Hinted("they get the change when they connect again; if no visitor reaches them, "+
				"repeat the command with --absent %d", len(away))
	case waited > RulesLimit:
		return false, "", errUnconfirmed.
			Because("%s is stored, but it has not been confirmed by %s", c.Change, strings.Join(pending, ", ")).
			Hinted("see: forgeyard env status %s", c.Environment)
	case isUnknown:
		return false, "waiting: " + DescribeUnknown(strings.Join(away, ", ")), nil
	case allAreAway:
		return false, fmt.Sprintf("waiting for %s to connect", strings.Join(away, ", ")), nil
	}
	return false, "", nil
}
