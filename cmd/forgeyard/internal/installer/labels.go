// This file gives labels to the hosts that a command has added, and unlists those that it has removed.

package installer

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Label gives labels to deploy hosts. It returns notes on how that affects the environments' data.
func Label(ctx context.Context, fleet Fleet, hosts, labels []string) (notes []string, err error) {
	for _, host := range hosts {
		labelled, err := Call(ctx, fleet, fleet.Folder.Hosts, func(c API, ctx context.Context) (service.Host, error) {
			return c.LabelHost(ctx, fleet.HostName(host), service.LabelRequest{Add: labels})
		})
		if err != nil {
			return notes, ErrHost.Because("%s did not get the labels %s: %v", host, strings.Join(labels, ","), err)
		}
		notes = append(notes, labelled.Notes...)
	}
	return notes, nil
}

// forgetWithin is how long to wait for the fleet to notice that an agent is gone. It exceeds the time after which a silent agent counts as disconnected.
const forgetWithin = 45 * time.Second

// Unlist removes an agent or a host from the daemons' records through the API. It retries until the daemons have noticed that it has disconnected.
func (fleet Fleet) Unlist(ctx context.Context, name string, r setup.Role) error {
	err := envops.Until(ctx, forgetWithin, PollEvery, func() (_ bool, err error) {
		switch r {
		case setup.Agent, setup.TrustedAgent:
			_, err = Call(ctx, fleet, fleet.Folder.Hosts, func(c API, ctx context.Context) (model.AgentDocument, error) {
				return c.RemoveAgent(ctx, r.ID(name), model.AgentRequest{})
			})
		case setup.DeployHost:
			_, err = Call1(ctx, fleet, API.RemoveHost, setup.Label(name))
		}
		if IsMissing(err) {
			return true, nil
		}
		return false, err
	})
	if err != nil {
		return fmt.Errorf("the fleet still lists %s, because its removal failed: %w", name, err)
	}
	return nil
}
