// This file contains the HTTP routes that start a garbage collection and report the last one.

package artifact

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// Routes returns the garbage collection routes. Any daemon answers GET /v1/gc for the whole fleet.
// POST /v1/gc runs a collection on this daemon, and responds when it is done.
func (c *Collector) Routes() []access.Route {
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: "/v1/gc", Permission: access.ClusterRead, Handler: http.HandlerFunc(c.serveLast),
			Doc: &access.Doc{Summary: "The last garbage collection", Response: access.JSONOf[model.Collection]()},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/gc", Permission: access.ClusterManage, Activity: access.Write,
			Audit: "gc.collect", Stream: true, Handler: http.HandlerFunc(c.serveCollect),
			Doc: &access.Doc{
				Summary: "Delete unreferenced blobs", Request: access.JSONOf[model.CollectRequest](), Response: access.JSONOf[model.Collection](),
			},
		},
	}
}

func (c *Collector) serveLast(w http.ResponseWriter, r *http.Request) {
	d, err := c.Last(r.Context())
	if err != nil {
		access.WriteError(w, err)
		return
	}
	access.WriteJSON(w, http.StatusOK, d)
}

// Last returns the last completed garbage collection of the artifact store, ignoring dry runs. The result also reports the progress of retention.
func (c *Collector) Last(ctx context.Context) (model.Collection, error) {
	d := model.Collection{APIVersion: "forgeyard.dev/v1", Kind: "Collection"}
	var report []byte
	var kept model.Retention
	err := c.cfg.DB.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(`SELECT at, node, report FROM forge.collections ORDER BY at DESC LIMIT 1`).QueryRow(func(row pgx.Row) error {
			err := row.Scan(&d.Finished, &d.Node, &report)
			if errors.Is(err, pgx.ErrNoRows) {
				return nil
			}
			return err
		})
		b.Queue(`SELECT removed, passed_at FROM forge.retention`).QueryRow(func(row pgx.Row) error { return row.Scan(&kept.Removed, &kept.Passed) })
	})
	d.Retention = &kept
	if err == nil && report != nil {
		err = json.Unmarshal(report, &d.Last)
	}
	if err != nil {
		return model.Collection{}, fmt.Errorf("read the report of the last garbage collection: %w", err)
	}
	return d, nil
}

func (c *Collector) serveCollect(w http.ResponseWriter, r *http.Request) {
	var in model.CollectRequest
	if r.ContentLength != 0 {
		if err := access.ReadJSON(w, r, &in); err != nil {
			access.WriteError(w, err)
			return
		}
	}
	report, err := c.Collect(r.Context(), in.DryRun)
	if err != nil {
		access.WriteError(w, err)
		return
	}
	access.WriteJSON(w, http.StatusOK, model.Collection{APIVersion: "forgeyard.dev/v1", Kind: "Collection", Node: c.cfg.Node, Last: &report})
}

// note stores the report of a finished garbage collection in the database, so that every daemon can show it.
func (c *Collector) note(ctx context.Context, r model.Report) error {
	text, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode the report: %w", err)
	}
	err = c.cfg.DB.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(`INSERT INTO forge.collections (node, report) VALUES ($1, $2) ON CONFLICT DO NOTHING`, c.cfg.Node, text)
	})
	if err != nil {
		return fmt.Errorf("store the garbage collection report: %w", err)
	}
	return nil
}
