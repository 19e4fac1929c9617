//go:build e2e

// This benchmark measures deployments of the example policy module on three real daemons, for docs/performance.md.

package deploy_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	processes "github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func milliseconds(samples []time.Duration, quantile float64) float64 {
	slices.Sort(samples)
	return samples[int(quantile*float64(len(samples)-1)+0.5)].Seconds() * 1000
}

// BenchmarkDeployment has a fixed size: run it with -benchtime 1x.
func BenchmarkDeployment(b *testing.B) {
	forgeyard := scenario.Binary(b)
	examples, _ := buildExamples(b, forgeyard)
	// Changing a limit changes the module's identity, so every node must compile it again.
	policy := func(variant int64) []byte {
		m := examples.Manifest
		m.Modules = slices.Clone(m.Modules[:1])
		m.Modules[0].Memory += variant << 20
		data, err := bundle.Write(m, examples.Code)
		require.NoError(b, err)
		return data
	}
	f := startProcesses(b, processes.Options{Binary: forgeyard, Fsync: true})
	owner, _, others := f.settled()
	a := f.api(owner)
	run := []byte(idleRun)
	submits := func() float64 {
		var took []time.Duration
		for range 500 {
			began := time.Now()
			status, text := a.do(http.MethodPost, "/v1/runs", run)
			require.Equal(b, http.StatusCreated, status, text)
			took = append(took, time.Since(began))
		}
		return milliseconds(took, 0.5)
	}
	b.ReportMetric(submits(), "submit-plain-p50-ms")

	var applies []time.Duration
	file := filepath.Join(b.TempDir(), "policy.tar")
	for variant := range int64(5) {
		require.NoError(b, os.WriteFile(file, policy(variant), 0o600))
		began := time.Now()
		runCLI(b, owner.Endpoint(), "deploy apply "+file).succeeded()
		applies = append(applies, time.Since(began))
	}
	b.ReportMetric(milliseconds(applies, 0.5), "apply-to-live-p50-ms")
	b.ReportMetric(submits(), "submit-admitted-p50-ms")
	b.ReportMetric(a.meanAdmission(), "admission-mean-ms")

	var client sync.WaitGroup
	var stop atomic.Bool
	var sent, failed float64
	client.Go(func() {
		for ; !stop.Load(); <-time.After(10 * time.Millisecond) {
			sent++
			if status, _ := f.api(others[int(sent)%2]).do(http.MethodPost, "/v1/runs", run); status != http.StatusCreated {
				failed++
			}
		}
	})
	// Measure rollbacks, which involve no compilation because every node has already compiled the previous
	// revision. Each measurement ends when polling shows all three nodes ready.
	var windows []time.Duration
	for range 100 {
		t := ask[model.Target](a, http.MethodPost, "/v1/deploy/rollback", nil)
		for ; !t.State.Final(); t = ask[model.Target](a, http.MethodGet, "/v1/deployments/"+t.ID, nil) {
			<-time.After(5 * time.Millisecond)
		}
		require.Equal(b, model.Live, t.State, t.Cause)
		for _, n := range f.Nodes() {
			for !f.api(n).ready() {
				<-time.After(time.Millisecond)
			}
		}
		windows = append(windows, time.Since(t.Deployment.StartedAt))
	}
	stop.Store(true)
	client.Wait()
	b.ReportMetric(milliseconds(windows, 0.5), "unready-p50-ms")
	b.ReportMetric(milliseconds(windows, 0.99), "unready-p99-ms")
	b.ReportMetric(sent, "requests")
	b.ReportMetric(failed, "failed-requests")
}
