// This file says what a change means for other environments.

package envops

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// WarnOfStop names the running environments that use one which is to be stopped, or returns "".
func WarnOfStop(all []service.Environment, name string) string {
	var names []string
	for _, e := range all {
		hasRoute := slices.Contains(slices.Collect(maps.Values(e.Settings.Routes)), name)
		needsIt := Uses(e, name) || hasRoute || slices.Contains(e.BackupsFirst, name)
		if needsIt && IsStarted(e) && e.Name != name {
			names = append(names, e.Name)
		}
	}
	if names == nil {
		return ""
	}
	return fmt.Sprintf("these environments use %s, and keep running without it: %s", name, strings.Join(names, ", "))
}

// WarnOfRefusal says why an environment would not deploy a version that its channel publishes, or returns "".
func WarnOfRefusal(ctx context.Context, api *client.Client, name, version string, isRollback bool) (string, error) {
	plan, err := api.PlanPromotion(ctx, name, version, isRollback)
	if err != nil || len(plan.Problems) == 0 {
		return "", err
	}
	return fmt.Sprintf("the environment %s follows this channel, but will refuse %s: %s",
		name, version, strings.Join(plan.Problems, "; ")), nil
}
