// This file decides what blocks a migration step.

package migration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	methodSteps = "migration-steps"
	askTimeout  = 2 * time.Second
)

// memberSteps is a member's answer to methodSteps.
type memberSteps struct {
	fsm.Member
	steps []string
	err   error
}

// askMembers asks every other member which migration steps its binary contains. A binary that does not support this RPC has none.
func (s *System) askMembers(ctx context.Context) []memberSteps {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var answers []memberSteps
	for _, m := range s.cfg.Coordination.View().Members {
		if m.Node != s.cfg.Coordination.Self().Node && m.State != fsm.Removed {
			answers = append(answers, memberSteps{Member: m})
		}
	}
	var calls tasks.Children
	for i := range answers {
		calls.Go(func() {
			a := &answers[i]
			a.err = s.cfg.Endpoint.Call(ctx, a.Node, transport.FamilyControl, methodSteps, nil, &a.steps)
			if failed := (*transport.Error)(nil); errors.As(a.err, &failed) && failed.Code == transport.CodeNoHandler {
				a.err = nil
			}
		})
	}
	calls.Wait()
	return answers
}

// obstacles lists the reasons why a migration step may not run now. It does not check whether the earlier steps have finished, or whether an
// operator has requested the step.
func (s *System) obstacles(step Step, members []memberSteps, rolling bool) (found []string) {
	for _, m := range members {
		switch name := m.Member.Label(); {
		case m.err != nil:
			found = append(found, name+" does not answer, so its build is unknown")
		case !slices.Contains(m.steps, step.Name):
			found = append(found, fmt.Sprintf("%s runs an older build (%s)", name, m.Build))
		}
	}
	v := s.cfg.Coordination.View()
	if v.Feature < step.Feature {
		found = append(found, fmt.Sprintf("feature version %d is not active; run: forgeyard cluster activate", step.Feature))
	}
	if rolling {
		found = append(found, "a rolling deployment is in flight, and may restore an older build")
	}
	if access.Write.BlockedBy(v.Maintenance) {
		found = append(found, "the cluster is in maintenance: "+v.Maintenance.String())
	}
	return found
}
