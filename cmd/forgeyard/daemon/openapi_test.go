// This file compares the OpenAPI document with the routes that a daemon mounts.

package daemon

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/openapi"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
)

func TestOpenAPIDescribesTheMountedRoutes(t *testing.T) {
	d := started(t, servertest.New(t))
	shared, _ := d.api.Routes()
	for _, r := range shared {
		require.True(t, !openapi.Covers(r) || r.Doc != nil, "%s %s has no Doc", r.Method, r.Pattern)
	}

	get := func(path string) []byte {
		w := httptest.NewRecorder()
		reader := access.WithCaller(t.Context(), access.NewCaller(access.BySocket, "", "", access.ClusterRead))
		d.api.ServeInternal(w, httptest.NewRequestWithContext(reader, http.MethodGet, path, nil))
		require.Equal(t, http.StatusOK, w.Code)
		return w.Body.Bytes()
	}
	var doc struct {
		Components struct {
			Schemas map[string]struct{ Properties map[string]json.RawMessage }
		}
	}
	text := get(openapi.Path)
	require.NoError(t, json.Unmarshal(text, &doc))
	for _, ref := range regexp.MustCompile(`"#/components/schemas/([^"]+)"`).FindAllSubmatch(text, -1) {
		require.Contains(t, doc.Components.Schemas, string(ref[1]))
	}
	var status map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(get("/v1/cluster/status"), &status))
	for field := range status {
		require.Contains(t, doc.Components.Schemas["health.ClusterStatus"].Properties, field)
	}
}
