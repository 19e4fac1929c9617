// This file asks an environment's hosts about an image in a registry.

package client

import (
	"context"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// LookUpImage lets a host of the environment resolve a registry's tag. Repeat the call while the state is LookupPulling.
func (c *Client) LookUpImage(ctx context.Context, environment string, in service.ImageLookupRequest) (service.ImageLookup, error) {
	return post[service.ImageLookup](ctx, c, below("environments", environment)+"/image-lookups", "", in)
}
