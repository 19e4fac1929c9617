// This file serves the routes that move large amounts of an exec's input and output as plain bytes.
//
// These routes only speed up the routes for input and output.
// A host that cannot be reached transfers nothing here, and the client falls back to the ordinary routes.

package api

import (
	"context"
	"encoding/json"
	"io"
	"math"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a API) transferRoutes(command string) []access.Route {
	raw := access.Content{Media: "application/octet-stream"}
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: command + "/output/raw", Permission: access.EnvExec, Handler: access.HandlerFunc(a.rawOutput),
			Doc: &access.Doc{
				Summary: "Up to 8 MiB of the output of the caller's exec command; each chunk has a byte (1: output, " +
					"2: errors), its length in 4 bytes, big-endian, and its data",
				Response: raw, Parameters: []access.Parameter{access.Query[int]("after", "The number of chunks that have been read.")},
			},
		},
		{
			Method: http.MethodPost, Pattern: command + "/input/raw", Permission: access.EnvExec, Upload: model.MaxTransfer, Handler: access.JSON(a.rawInput),
			Doc: &access.Doc{
				Summary: "Send up to 8 MiB of input to the caller's exec command", Request: raw, Response: access.JSONOf[model.CommandInputProgress](),
				Parameters: []access.Parameter{access.Query[int]("offset", "Where the body begins in the whole input.")},
			},
		},
	}
}

func (a API) transfer(r *http.Request, t wire.Transfer, use func(keeper io.ReadWriter) error) error {
	c, host, err := a.ownExec(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), wire.TransferTimeout)
	defer cancel()
	t.Environment, t.Command = c.Environment, c.ID
	if err := a.Transfer(ctx, host, t, use); err != nil {
		a.Logger.Debug("a transfer was interrupted", "command", c.ID, "err", err)
	}
	return nil
}

func (a API) rawOutput(w http.ResponseWriter, r *http.Request) error {
	after, err := number(r, "after", 0, math.MaxInt)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	return a.transfer(r, wire.Transfer{After: int64(after)}, func(keeper io.ReadWriter) error {
		_, err := wire.Copy(w, keeper)
		return err
	})
}

func (a API) rawInput(_ http.ResponseWriter, r *http.Request) (int, model.CommandInputProgress, error) {
	offset, err := number(r, "offset", 0, math.MaxInt-model.MaxTransfer)
	if err != nil {
		return 0, model.CommandInputProgress{}, err
	}
	if r.ContentLength < 1 || r.ContentLength > model.MaxTransfer {
		return 0, model.CommandInputProgress{}, model.ErrInvalid.Because("the request body must have 1 to %d bytes and a Content-Length header",
			model.MaxTransfer)
	}
	answer := wire.Transferred{Offset: int64(offset)}
	err = a.transfer(r, wire.Transfer{Offset: int64(offset), Size: r.ContentLength}, func(keeper io.ReadWriter) error {
		if _, err := wire.Copy(keeper, r.Body); err != nil {
			return err
		}
		return json.NewDecoder(io.LimitReader(keeper, 1<<10)).Decode(&answer)
	})
	return http.StatusOK, model.CommandInputProgress{Meta: meta("CommandInputProgress"), Offset: answer.Offset}, err
}
