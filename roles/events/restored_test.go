// This file tests an outbox that was restored from the dump of a server with higher transaction ids.

package events_test

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
)

// After the database is restored to a different PostgreSQL server, stored events may have transaction IDs higher than that server's current
// one. Every event stream must then return an error instead of hanging. The test also checks that following the error's hint fixes the problem.
func TestEventStreamsAreRefusedAfterARestoreIntoAnotherServer(t *testing.T) {
	for name, restore := range map[string]string{
		"its events": `INSERT INTO forge.outbox (xid, kind) VALUES ('9000000000', 'test')`,
		"its floor":  `UPDATE forge.outbox_floor SET xid = '9000000000'`,
	} {
		t.Run(name, func(t *testing.T) {
			p := newPlane(t)
			_, err := p.super.Exec(t.Context(), restore)
			require.NoError(t, err)
			d, ofRun := p.daemon(), "/v1/runs/"+runID(1)+"/events"
			var refusal access.Document
			for _, path := range []string{"/v1/events", "/v1/events?follow=false", "/v1/events?after=" + events.Cursor{System: 1}.String(), ofRun} {
				resp, err := d.Client().Get(d.URL + path)
				require.NoError(t, err)
				defer resp.Body.Close()
				require.Equal(t, http.StatusConflict, resp.StatusCode, path)
				require.NoError(t, json.NewDecoder(resp.Body).Decode(&refusal))
				require.Equal(t, "FY-EVENT-003", refusal.Error.Code)
			}

			owner, err := pgx.Connect(t.Context(), p.db.Owner)
			require.NoError(t, err)
			defer owner.Close(t.Context())
			require.Contains(t, refusal.Error.Hint, "forgeyard cluster recover database")
			_, err = owner.Exec(t.Context(), "SELECT coordination.recover_database(1, 2)")
			require.NoError(t, err)
			p.write(runID(1), 7)
			c := &client{plane: p, path: ofRun}
			c.connect(d)
			defer c.cut()
			require.Equal(t, 7, c.next().N)
		})
	}
}

// When a daemon detects that the events table was restored from a backup, it must close its open event streams, so that their clients reconnect.
func TestDatabaseRestoreClosesEventStreams(t *testing.T) {
	p := newPlane(t)
	d := p.daemon()
	c := &client{plane: p, path: "/v1/events"}
	d.Client().Timeout = soon
	c.connect(d)
	defer c.cut()
	p.write("", 1)
	c.next()
	_, err := p.super.Exec(t.Context(), `UPDATE forge.outbox_floor SET xid = '9000000000'`)
	require.NoError(t, err)
	for c.body.Scan() {
	}
	require.NoError(t, c.body.Err())
	resp, err := d.Client().Get(d.URL + "/v1/events?after=" + c.lastID)
	require.NoError(t, err)
	defer resp.Body.Close()
	require.Equal(t, http.StatusConflict, resp.StatusCode)
}
