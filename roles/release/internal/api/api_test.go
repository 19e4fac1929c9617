// This file tests the admission hook.

package api

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

type session struct{ *pgx.Conn }

func (s session) Batch(ctx context.Context, fill func(*pgx.Batch)) error {
	b := &pgx.Batch{}
	fill(b)
	return s.SendBatch(ctx, b).Close()
}

func TestAdmissionPolicyIsCalledOnceForEachPromotion(t *testing.T) {
	c, err := pgx.Connect(t.Context(), pgtest.New(t).App)
	require.NoError(t, err)
	defer c.Close(context.Background())
	_, err = c.Exec(t.Context(), `INSERT INTO forge.channels (project, name) VALUES ('app', 'stable');
		INSERT INTO forge.releases (project, version, files, created_by) VALUES ('app', '1', '[{"name":"app","size":1}]', 'loopback')`)
	require.NoError(t, err)

	var asked []model.Intent
	var verdict error = access.ErrBadRequest.Because("not on Fridays")
	mux := http.NewServeMux()
	for _, r := range Routes(Config{
		DB: session{c}, Runnable: true, View: func() cluster.View { return cluster.View{} }, Changed: func() {}, Logger: slog.New(slog.DiscardHandler),
		Admit: func(_ context.Context, in model.Intent) (string, error) {
			asked = append(asked, in)
			return "revision-7", verdict
		},
	}) {
		mux.Handle(r.Method+" "+r.Pattern, r.Handler)
	}
	promote := func() string {
		r, w := httptest.NewRequest(http.MethodPost, "/v1/channels/app/stable/promote", strings.NewReader(`{"version":"1"}`)), httptest.NewRecorder()
		r.Header.Set("Idempotency-Key", "key")
		mux.ServeHTTP(w, r)
		return w.Body.String()
	}
	require.Contains(t, promote(), "not on Fridays")
	verdict = nil
	first := promote()
	require.Contains(t, first, `"admitted_by":"revision-7"`)
	require.Equal(t, first, promote())
	require.Len(t, asked, 2, "a repeated request is not judged again")
	require.Equal(t, model.Intent{
		Project: "app", Channel: "stable", Version: "1", Action: model.Promote, Files: []model.File{{Name: "app", Size: 1}}, RequestedBy: "anonymous",
	}, asked[1])
}

// Confirmation succeeds at once, because the session's server has no standby.
func (session) Confirmation() func(context.Context) error {
	return func(context.Context) error { return nil }
}
