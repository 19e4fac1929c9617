//go:build e2e

// This file tests the metrics and spans that a real fleet exports.

package console

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

type span struct{ name, node, parent string }

// receiver accepts OTLP requests over HTTP.
type receiver struct {
	mu    sync.Mutex
	spans map[string]span // by id
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var export collector.ExportTraceServiceRequest
	if body, err := io.ReadAll(req.Body); err != nil || proto.Unmarshal(body, &export) != nil || req.URL.Path != "/v1/traces" {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, service := range export.ResourceSpans {
		var node string
		for _, a := range service.Resource.Attributes {
			if a.Key == "service.instance.id" {
				node = a.Value.GetStringValue()
			}
		}
		for _, scope := range service.ScopeSpans {
			for _, s := range scope.Spans {
				r.spans[string(s.SpanId)] = span{s.Name, node, string(s.ParentSpanId)}
			}
		}
	}
}

// nestings lists the parent-child pairs among the received trace spans, as "parent > child". It uses ">>" if the child span ran on another node.
func (r *receiver) nestings() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	found := map[string]bool{}
	for _, s := range r.spans {
		if parent, ok := r.spans[s.parent]; ok && parent.node == s.node {
			found[parent.name+" > "+s.name] = true
		} else if ok {
			found[parent.name+" >> "+s.name] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

func TestDaemonsExportTheirMetricsAndTraceSpans(t *testing.T) {
	spans := &receiver{spans: map[string]span{}}
	otlp := httptest.NewServer(spans)
	t.Cleanup(otlp.Close)
	s := start(t, fleet.Options{Env: []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + otlp.URL, "OTEL_BSP_SCHEDULE_DELAY=100"}})
	api := s.Nodes()[0].Endpoint()

	// Scrape the metrics of the idle fleet. Every counter must already exist, because Prometheus's
	// increase() misses the first increment of a counter that is created on first use.
	var scrape string
	for _, n := range s.Nodes() {
		resp, err := http.Get(n.Endpoint() + "/metrics")
		require.NoError(t, err)
		text, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		scrape += string(text)
	}
	named := regexp.MustCompile(`[^:\w](forgeyard_\w+)`).FindAllStringSubmatch(s.cli(api, "monitoring", "rules")+s.cli(api, "monitoring", "dashboard"), -1)
	require.Greater(t, len(named), 30)
	for _, name := range named {
		require.True(t, strings.Contains(scrape, "\n"+name[1]+"{") || strings.Contains(scrape, "\n"+name[1]+" "), "%s is in no scrape", name[1])
	}

	s.cli(api, "release", "create", "app", "1.0.0", "--file", s.file("app.txt", []byte("app")))
	s.cli(api, "release", "channel", "set", "app/stable", "--publish", "downloads")
	s.cli(api, "release", "promote", "app", "1.0.0", "--to", "stable", "--wait")
	s.cli(api, "deploy", "apply", s.file("modules.tar", deploytest.Artifact("v1")))
	_, err := s.Nodes()[2].Restart(t.Context()) // Restart a follower, which then announces its new process through the leader.
	require.NoError(t, err)
	for _, want := range []string{
		"coordination.leader_change > coordination.propose", "coordination.membership > coordination.propose",
		"coordination.propose > coordination.commit", "coordination.propose >> coordination.commit",
		"release.promote > coordination.fence", "deploy.transaction > coordination.fence",
	} {
		require.Eventually(t, func() bool { return slices.Contains(spans.nestings(), want) }, patience, poll, want)
	}
}
