// These tests cover transfers and responses that race with a completion, a shutdown or a panic.

package runner_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// An upload that races with the completion of its lease waits for that transaction, and is then refused.
func TestOutputUploadIsRefusedAfterTheLeaseCompletes(t *testing.T) {
	t.Parallel()
	d := newStoreDaemon(t)
	d.speak("a", "d1")
	lease := d.lease("a", func(j *model.JobSpec) { j.Outputs = []model.Output{{Name: "bin", Path: "out"}} })
	completion, err := pgx.Connect(t.Context(), d.super.Config().ConnString())
	require.NoError(t, err)
	defer func() { require.NoError(t, completion.Close(context.WithoutCancel(t.Context()))) }()
	tx, err := completion.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), `UPDATE forge.leases SET state = 'done', outcome = 'succeeded', ended_at = coordination.clock() WHERE id = $1::text::uuid`, lease)
	require.NoError(t, err)

	bytes := tree(t, map[string]string{"prog": "binary"})
	kept := make(chan error, 1)
	go func() { kept <- d.keep("a", lease, "bin", "out", bytes, artifactmodel.DigestOf(bytes).String()) }()
	require.Eventually(t, func() bool {
		return one[bool](d.plane, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' AND query LIKE '%forge.artifacts%')`)
	}, soon, time.Millisecond, "it waits")
	require.NoError(t, tx.Commit(t.Context()))
	require.ErrorContains(t, <-kept, "FY-RUN-005")
	require.Zero(t, one[int](d.plane, `SELECT count(*)::int FROM forge.artifacts`))
}

// A client is waiting for the log of a job that has not started. If the daemon stops, it must abort
// the response, because the client would take an empty response for the complete log.
func TestDaemonShutdownAbortsAWaitingLogRequest(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	run, _, err := runner.Submit(t.Context(), p.store, model.RunSpec{Name: "run", Jobs: []model.JobSpec{{Name: "job", Argv: []string{"true"}}}}, "")
	require.NoError(t, err)
	logs, err := artifact.NewLogs(nil, p.store)
	require.NoError(t, err)
	t.Cleanup(logs.Close)
	mux := http.NewServeMux()
	ctx, stop := context.WithCancel(t.Context())
	for _, r := range runner.NewAPI(runner.APIConfig{Store: stopping{p.store, stop}, Logs: logs}).Routes() {
		mux.Handle(r.Method+" "+r.Pattern, r.Handler)
	}
	answer := httptest.NewRecorder()
	require.PanicsWithValue(t, http.ErrAbortHandler, func() {
		mux.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, "GET", "/v1/runs/"+run+"/jobs/job/logs?follow=true", nil))
	})
	require.Zero(t, answer.Body.Len())
}

// stopping is a Database wrapper that stops the daemon right after a read.
type stopping struct {
	gateway.Database
	stop func()
}

func (s stopping) Batch(ctx context.Context, fill func(*pgx.Batch)) error {
	defer s.stop()
	return s.Database.Batch(ctx, fill)
}

func TestPanickingTransferReleasesItsSlot(t *testing.T) {
	t.Parallel()
	s := gateway.NewTransfers(gateway.TransfersConfig{Store: panickingDatabase{}})
	lease := "00000000-0000-4000-8000-000000000000"
	for range gateway.MaxTransfers + 1 {
		require.PanicsWithValue(t, "database", func() {
			_ = s.ServeTransfer(t.Context(), "a", wire.Transfer{Log: &wire.Log{Lease: lease}}, wire.TransferStream{})
		})
	}
	r := prometheus.NewPedanticRegistry()
	r.MustRegister(s.Collectors()...)
	families, err := r.Gather()
	require.NoError(t, err)
	gauges := 0
	for _, f := range families {
		for _, m := range f.Metric {
			if m.Gauge != nil {
				gauges++
				require.Zero(t, m.Gauge.GetValue(), f.GetName())
			}
		}
	}
	require.Positive(t, gauges)
}

type panickingDatabase struct{}

func (panickingDatabase) Batch(context.Context, func(*pgx.Batch)) error { panic("database") }
