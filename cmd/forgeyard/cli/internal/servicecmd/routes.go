// This file shows an environment's routes, and waits until the hosts have confirmed a change of them.

package servicecmd

import (
	"context"
	"fmt"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func routeFacts(e model.Environment) (facts [][2]string) {
	for _, r := range e.Routes {
		text := fmt.Sprintf("%s%s goes to %s", r.Domain, r.Path, r.Target)
		if r.Owner != e.Name {
			text = fmt.Sprintf("%s%s comes from %s", r.Domain, r.Path, r.Owner)
		}
		if r.Problem != "" {
			text += ", and answers 503: " + r.Problem
		}
		facts = append(facts, [2]string{"route", text})
	}
	return facts
}

// awaitRoutes waits until the hosts follow the environment's stored routes, and warns of those that answer 503.
func (a *app) awaitRoutes(ctx context.Context, e model.Environment, absent uint) (_ model.Environment, err error) {
	if len(e.AwaitingDomains) > 0 {
		pending := func(e model.Environment) []string { return e.AwaitingDomains }
		if e, err = a.awaitConfirmation(ctx, e.Name, "the change of the routes", absent, pending); err != nil {
			return e, err
		}
	}
	a.output().WarnOfBrokenRoutes(e)
	return e, nil
}
