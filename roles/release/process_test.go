//go:build e2e

// This file tests with real processes. It creates a release from a run, and pauses the coordinator
// during each request to an S3 bucket. It also benchmarks promotions.

package release_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/release/model"
	processes "github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/s3test"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// startProcesses starts a fleet of real processes. The returned function runs a CLI command against a
// given daemon, and fails the test if the command fails.
func startProcesses(t testing.TB, opts processes.Options) (*processes.Fleet, func(*processes.Node, string) string) {
	var err error
	opts.Dir, err = os.MkdirTemp("", "release")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(opts.Dir)) })
	opts.Binary, opts.Agents = scenario.Binary(t), 1
	f, err := processes.Start(t.Context(), opts)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Stop(context.Background())) })
	return f, func(n *processes.Node, line string) string {
		o := runCLI(t.Context(), n.Endpoint(), line+" --timeout 1m")
		require.Zero(t, o.code, "%s: %s%s", line, o.out, o.err)
		return o.out
	}
}

func TestDaemonsPublishOutputsDespiteProcessPauses(t *testing.T) {
	s3 := s3test.New(t)
	f, run := startProcesses(t, processes.Options{Env: []string{
		"AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", fmt.Sprintf(`FORGEYARD_RELEASE_PUBLISHERS=[S3(name: "bucket", url: %q)]`, s3.URL),
	}})
	first, spec := f.Nodes()[0], filepath.Join(t.TempDir(), "run.json")
	require.NoError(t, os.WriteFile(spec, []byte(`{"name":"build","jobs":[{"name":"make",
		"argv":["sh","-c","mkdir -p out/docs/a out/docs/.git; echo x > out/docs/.git/config; echo binary > out/app; chmod +x out/app; echo text > out/docs/a/page"],
		"outputs":[{"name":"app","path":"out/app"},{"name":"docs","path":"out/docs"}]}]}`), 0o600))
	run(first, "run submit --wait "+spec)
	require.Regexp(t, `(?s)2 files.*a/page +5 B +0644.*app +7 B +0755`, run(first, "release create app all --from-run build"))
	require.Regexp(t, `(?s)1 file.*linux/app`, run(first, "release create app some --from-run build --artifact make/app=linux"))
	require.Contains(t, runCLI(t.Context(), first.Endpoint(), "release create app none --from-run build --artifact nope").err, "it has: make/app, make/docs")
	run(first, "release channel set app/stable --publish bucket")

	for i, step := range []struct {
		method, suffix string
		applied        bool // whether the bucket applies the request before the coordinator is paused
		status         int  // the status of the bucket's response to the request
	}{
		{http.MethodPut, "/app", false, http.StatusPreconditionFailed},
		{http.MethodGet, "stable.json", true, http.StatusOK},
		{http.MethodPut, "stable.json", false, http.StatusPreconditionFailed},
		{http.MethodPut, "stable.json", true, http.StatusOK},
	} {
		_, err := first.WaitStatus(t.Context(), "all are healthy", func(s health.ClusterStatus) bool { return s.Quorum.VotersHealthy == 3 })
		require.NoError(t, err)
		owner, epoch, err := f.RoleOwner(t.Context(), role, 0)
		require.NoError(t, err)
		other := f.Nodes()[(slices.Index(f.Nodes(), owner)+1)%3]
		var taken atomic.Bool
		reached, resumed, status := make(chan struct{}), make(chan struct{}), make(chan int, 1)
		resume := sync.OnceFunc(func() { close(resumed) })
		defer resume()
		s3.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
			if r.Method != step.method || !strings.HasSuffix(r.URL.Path, step.suffix) || !taken.CompareAndSwap(false, true) {
				server.ServeHTTP(w, r)
				return
			}
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			answer := httptest.NewRecorder()
			if step.applied {
				server.ServeHTTP(answer, r)
			}
			close(reached)
			<-resumed
			if !step.applied {
				server.ServeHTTP(answer, r)
			}
			status <- answer.Code
			maps.Copy(w.Header(), answer.Header())
			w.WriteHeader(answer.Code)
			_, _ = answer.Body.WriteTo(w)
		})
		version := fmt.Sprint("v", i)
		run(other, "release create app "+version+" --from-run build")
		promote := "release promote app " + version + " --to stable -o json --idempotency-key " + version
		run(other, promote)
		<-reached
		require.NoError(t, owner.Pause(t.Context()))
		var p model.Promotion
		require.NoError(t, json.Unmarshal([]byte(run(other, promote+" --wait")), &p))
		require.Greater(t, p.Epoch, uint64(epoch))
		require.NoError(t, json.Unmarshal([]byte(run(other, "release promote app all --to stable --wait -o json")), &p))

		resume()
		require.Equal(t, step.status, <-status)
		require.NoError(t, owner.Resume(t.Context()))
		_, err = owner.WaitStatus(t.Context(), "it has caught up", func(s health.ClusterStatus) bool { return uint64(s.Epoch) >= p.Epoch })
		require.NoError(t, err)
		require.Equal(t, p.ID, s3.Pointer("app/stable").Promotion)
		require.EqualValues(t, 2*(i+1), p.Seq)
		require.Equal(t, "binary\n", s3.Object("app/"+version+"/app"))
	}
}

// BenchmarkPromotion promotes a new release with one file of 1 MiB through each of three daemons in turn,
// and measures from the request until the API reports Published.
func BenchmarkPromotion(b *testing.B) {
	f, run := startProcesses(b, processes.Options{Downloads: true, Fsync: true})
	file := filepath.Join(b.TempDir(), "app")
	require.NoError(b, os.WriteFile(file, make([]byte, 1<<20), 0o600))
	run(f.Nodes()[0], "release channel set app/stable --publish downloads")
	var took []time.Duration
	for b.Loop() {
		n, version := f.Nodes()[len(took)%3], fmt.Sprint(len(took))
		run(n, "release create app "+version+" --file "+file)
		var p model.Promotion
		began := time.Now()
		require.NoError(b, n.Call(b.Context(), http.MethodPost, "/v1/channels/app/stable/promote", model.PromoteRequest{Version: version}, &p))
		for !p.State.Final() {
			<-time.After(2 * time.Millisecond)
			require.NoError(b, n.Call(b.Context(), http.MethodGet, "/v1/promotions/"+p.ID, nil, &p))
		}
		took = append(took, time.Since(began))
		require.Equal(b, model.Published, p.State)
	}
	slices.Sort(took)
	b.ReportMetric(0, "ns/op") // Suppress ns/op, which would include the time to create the release.
	b.ReportMetric(took[len(took)/2].Seconds()*1000, "p50-ms")
	b.ReportMetric(took[len(took)*99/100].Seconds()*1000, "p99-ms")
}
