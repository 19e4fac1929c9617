// This file has the routes of an environment's variables.

package client

import (
	"context"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Variables lists the variables of an environment, without the values of secrets.
func (c *Client) Variables(ctx context.Context, environment string) (service.VariableList, error) {
	return get[service.VariableList](ctx, c, below("environments", environment)+"/variables", nil)
}

// ChangeVariables sets or unsets variables. If the service runs, the answer has the rollout that applies the change.
func (c *Client) ChangeVariables(ctx context.Context, key, environment string, in service.VariableRequest) (service.VariableChange, error) {
	if err := in.Validate(); err != nil { // Validate before encoding, because JSON would silently replace bytes that are not UTF-8.
		return service.VariableChange{}, err
	}
	return post[service.VariableChange](ctx, c, below("environments", environment)+"/variables", key, in)
}
