// This file implements an HTTP transport that validates API traffic, and records which routes have responded.

package api

import (
	"bytes"
	"encoding/json"
	"io"
	"mime"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

type checker struct {
	t      *testing.T
	doc    *openapi3.T
	mux    *http.ServeMux            // finds a request's route as the daemon does
	routes map[string]*routers.Route // by the mux's pattern
	status map[string]int            // the lowest status that each route has returned, by "METHOD path"
}

var pathParameter = regexp.MustCompile(`\{(\w+)\}`)

func newChecker(t *testing.T, document []byte) *checker {
	doc, err := openapi3.NewLoader().LoadFromData(document)
	require.NoError(t, err)
	require.NoError(t, doc.Validate(t.Context()))
	c := &checker{t: t, doc: doc, mux: http.NewServeMux(), routes: map[string]*routers.Route{}, status: map[string]int{}}
	for path, item := range doc.Paths.Map() {
		for method, op := range item.Operations() {
			assert.NotEmpty(t, op.Summary, "%s %s has no description", method, path)
			pattern := method + " " + path
			for _, p := range op.Parameters {
				if p.Value.In == "path" && strings.Contains(p.Value.Description, "slashes") {
					pattern = strings.TrimSuffix(pattern, "}") + "...}"
				}
			}
			c.mux.Handle(pattern, http.NotFoundHandler())
			c.routes[pattern] = &routers.Route{Spec: doc, Path: path, PathItem: item, Method: method, Operation: op}
			c.status[method+" "+path] = 0
		}
	}
	return c
}

// checked is an HTTP transport to a daemon that validates each request and response.
type checked struct {
	*checker
	next http.RoundTripper
}

func (c checked) RoundTrip(r *http.Request) (*http.Response, error) {
	_, pattern := c.mux.Handler(r)
	route := c.routes[pattern]
	require.NotNil(c.t, route, "the document lacks %s %s", r.Method, r.URL.Path)
	r = r.Clone(r.Context())
	in := &openapi3filter.RequestValidationInput{Request: r, Route: route, PathParams: map[string]string{}, Options: &openapi3filter.Options{
		AuthenticationFunc: openapi3filter.NoopAuthenticationFunc, SkipSettingDefaults: true, MultiError: true,
		ExcludeRequestBody: route.Operation.RequestBody == nil || !isJSON(r.Header) || route.Operation.RequestBody.Value.Content["*/*"] != nil,
	}}
	for _, name := range pathParameter.FindAllStringSubmatch(route.Path, -1) {
		in.PathParams[name[1]] = "any" // Any value will do, because path parameters are plain strings.
	}
	for name := range r.URL.Query() {
		assert.NotNil(c.t, route.Operation.Parameters.GetByInAndName("query", name), "%s lacks the parameter %s", pattern, name)
	}
	if body := route.Operation.RequestBody; body != nil {
		assert.NotNil(c.t, body.Value.Content.Get(r.Header.Get("Content-Type")), "%s takes no %s", pattern, r.Header.Get("Content-Type"))
	}
	assert.NoError(c.t, openapi3filter.ValidateRequest(r.Context(), in), "the request of %s", pattern)
	resp, err := c.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	assert.NoError(c.t, c.validate(in, resp, body), "the answer of %s", pattern)
	if name := route.Method + " " + route.Path; c.status[name] == 0 || resp.StatusCode < c.status[name] {
		c.status[name] = resp.StatusCode
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

func isJSON(h http.Header) bool { return strings.HasPrefix(h.Get("Content-Type"), "application/json") }

func (c *checker) validate(in *openapi3filter.RequestValidationInput, resp *http.Response, body []byte) error {
	if !isJSON(resp.Header) {
		kind, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
		described := in.Route.Operation.Responses.Status(resp.StatusCode)
		require.NotNil(c.t, described, "%s answered %s: %s", in.Route.Path, resp.Status, body)
		require.Contains(c.t, described.Value.Content, kind, in.Route.Path)
		if kind == "text/event-stream" {
			c.validateEvents(described.Value.Content[kind], string(body))
		}
		return nil
	}
	return openapi3filter.ValidateResponse(in.Request.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: in, Status: resp.StatusCode, Header: resp.Header, Body: io.NopCloser(bytes.NewReader(body)),
		Options: &openapi3filter.Options{IncludeResponseStatus: true, MultiError: true},
	})
}

func (c *checker) validateEvents(media *openapi3.MediaType, stream string) {
	ref := media.Extensions["x-event-data"].(map[string]any)["$ref"].(string)
	schema := c.doc.Components.Schemas[strings.TrimPrefix(ref, "#/components/schemas/")].Value
	require.Contains(c.t, stream, "data: ")
	for line := range strings.Lines(stream) {
		if text, ok := strings.CutPrefix(line, "data: "); ok {
			var data map[string]any
			require.NoError(c.t, json.Unmarshal([]byte(text), &data))
			assert.NoError(c.t, schema.VisitJSON(data), text)
			for field := range data {
				assert.Contains(c.t, schema.Properties, field)
			}
		}
	}
}
