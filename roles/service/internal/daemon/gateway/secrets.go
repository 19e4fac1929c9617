// This file serves stored secrets. A host gets only those of the instances that its own orders refer to.

package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"io"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const instanceAssignedSQL = `
SELECT EXISTS (
  SELECT FROM ` + orderedRolloutsSQL + `
   WHERE (o.host, o.environment, r.environment, r.instance) = ($1, $2, $2, $3))`

func (g *Gateway) openSecrets(ctx context.Context, host, environment, instance string) (io.ReadCloser, error) {
	if model.CheckName(environment) != nil || g.Vault == nil {
		return nil, errNotAssigned
	}
	var assigned bool
	switch err := g.Store.QueryRow(ctx, instanceAssignedSQL, host, environment, store.Text(instance, 64)).Scan(&assigned); {
	case err != nil:
		return nil, err
	case !assigned:
		return nil, errNotAssigned
	}
	values, err := g.Vault.OfInstance(ctx, environment, instance)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(values)
	return io.NopCloser(bytes.NewReader(text)), err
}
