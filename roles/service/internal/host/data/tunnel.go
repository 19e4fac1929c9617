// This file connects the streams of a command to a session of the environment's PostgreSQL.

package data

import (
	"cmp"
	"context"
	"errors"
	"maps"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (d *Data) tunnel(ctx context.Context, rev model.Revision, r model.TunnelRequest, a *process.Attachment) error {
	find := d.workspace.Server
	if rev.External != nil {
		find = d.workspace.ServerInFleet
	} else if !rev.Service.HasLog() {
		return errors.New("a tunnel needs a PostgreSQL, with backup: postgres in its service.yaml")
	}
	server, err := find(rev)
	if err != nil {
		return err
	}
	if r.Cancel != nil {
		return server.Cancel(ctx, r.Cancel)
	}
	config := &server.Config.Config
	config.Database = cmp.Or(r.Parameters["database"], config.Database)
	maps.Copy(config.RuntimeParams, r.Parameters)
	maps.DeleteFunc(config.RuntimeParams, func(key, _ string) bool { return key == "user" || key == "database" })
	if !r.Write {
		config.RuntimeParams["default_transaction_read_only"] = "on"
	}
	// This role also holds against a client that asks for a transaction which may write. Only a superuser can take it.
	if !r.Write && !server.Shared {
		config.RuntimeParams["role"], config.RuntimeParams["row_security"] = "pg_read_all_data", "off"
	}
	return pglog.Pass(ctx, config, a.Input, a.Output)
}
