// Package openapi describes the mounted routes as an OpenAPI 3.1 document. Paths and permissions come from the routes
// themselves, schemas from the Go types, and the rest from the table in operations.go.
package openapi

import (
	"net/http"
	"reflect"
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// Path is where a daemon serves the document.
const Path = "/v1/openapi.json"

// Document is an OpenAPI document.
type Document struct {
	OpenAPI    string                          `json:"openapi"`
	Info       map[string]string               `json:"info"`
	Paths      map[string]map[string]operation `json:"paths"`
	Components struct {
		Schemas  schemas                      `json:"schemas"`
		Security map[string]map[string]string `json:"securitySchemes"`
	} `json:"components"`
}

type operation struct {
	ID         string                `json:"operationId"`
	Summary    string                `json:"summary,omitempty"`
	Permission access.Permission     `json:"x-permission,omitempty"`
	StepUp     bool                  `json:"x-step-up,omitempty"`
	Security   []map[string][]string `json:"security"`
	Parameters []parameter           `json:"parameters,omitempty"`
	Request    *body                 `json:"requestBody,omitempty"`
	Responses  map[string]*body      `json:"responses"`
}

type parameter struct {
	Name     string  `json:"name"`
	In       string  `json:"in"`
	Required bool    `json:"required,omitempty"`
	Schema   *schema `json:"schema"`
}

type body struct {
	Description string           `json:"description"`
	Content     map[string]media `json:"content"`
}

type media struct {
	Schema *schema `json:"schema"`
}

var (
	wildcard = regexp.MustCompile(`\{(\w+)(\.\.\.)?\}`)
	nonWord  = regexp.MustCompile(`\W+`)
)

// Covers reports whether a route belongs to the API; the console's pages do not.
func Covers(r access.Route) bool {
	return !strings.HasPrefix(r.Pattern, "/console/") && r.Pattern != "/{$}"
}

// Describe builds the document. A route that the table lacks, such as an embedder's, has no summary and no schemas.
func Describe(routes []access.Route, version string) Document {
	doc := Document{OpenAPI: "3.1.0", Info: map[string]string{"title": "Forgeyard", "version": version}, Paths: map[string]map[string]operation{}}
	doc.Components.Schemas = schemas{}
	doc.Components.Security = map[string]map[string]string{
		"token": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT"}, "certificate": {"type": "mutualTLS"},
	}
	table := operations()
	for _, r := range routes {
		if !Covers(r) {
			continue
		}
		path := wildcard.ReplaceAllString(r.Pattern, "{$1}")
		if doc.Paths[path] == nil {
			doc.Paths[path] = map[string]operation{}
		}
		doc.Paths[path][strings.ToLower(r.Method)] = doc.operation(r, entryOf(r, table))
	}
	return doc
}

// entryOf returns the route's own description, or else its row of the table.
func entryOf(r access.Route, table map[string]entry) entry {
	if r.Doc == nil {
		return table[r.Method+" "+r.Pattern]
	}
	e := entry{summary: r.Doc.Summary, request: content{r.Doc.Request.Media, r.Doc.Request.Type}, response: content{r.Doc.Response.Media, r.Doc.Response.Type}}
	for _, p := range r.Doc.Parameters {
		e.parameters += p.Name + " "
	}
	return e
}

func (doc Document) operation(r access.Route, e entry) operation {
	op := operation{
		ID: strings.Trim(nonWord.ReplaceAllString(strings.ToLower(r.Method)+r.Pattern, "_"), "_"), Summary: e.summary, Permission: r.Permission, StepUp: r.StepUp,
		Security:  []map[string][]string{},
		Responses: map[string]*body{"2XX": doc.body("Success", e.response), "default": doc.body("A refusal or a failure", is[access.Document]())},
	}
	if r.Permission != access.Public {
		op.Security = append(op.Security, map[string][]string{"certificate": {}})
		if !r.StepUp {
			op.Security = append(op.Security, map[string][]string{"token": {}})
		}
	}
	text := &schema{Type: "string"}
	for _, name := range wildcard.FindAllStringSubmatch(r.Pattern, -1) {
		op.Parameters = append(op.Parameters, parameter{Name: name[1], In: "path", Required: true, Schema: text})
	}
	for name := range strings.FieldsSeq(e.parameters) {
		in := "query"
		if name[0] < 'a' { // as Idempotency-Key
			in = "header"
		}
		op.Parameters = append(op.Parameters, parameter{Name: name, In: in, Schema: text})
	}
	if e.request != (content{}) {
		op.Request = doc.body("The request", e.request)
	}
	return op
}

// content is a media type and, for JSON, the Go type.
type content struct {
	media string
	of    reflect.Type
}

func is[T any]() content { return content{"application/json", reflect.TypeFor[T]()} }

func (doc Document) body(description string, c content) *body {
	b := &body{Description: description, Content: map[string]media{}}
	if c.of != nil {
		b.Content[c.media] = media{doc.Components.Schemas.of(c.of)}
	} else if c.media != "" {
		b.Content[c.media] = media{&schema{Type: "string"}}
	}
	return b
}

// Route serves the document of the routes that mounted returns.
func Route(mounted func() []access.Route, version string) access.Route {
	return access.Route{Method: http.MethodGet, Pattern: Path, Permission: access.ClusterRead, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		access.WriteJSON(w, http.StatusOK, Describe(mounted(), version))
	})}
}

// Described lists the routes of the table as "METHOD pattern", for the test that compares them with the mounted ones.
func Described() (routes []string) {
	for route := range operations() {
		routes = append(routes, route)
	}
	return routes
}
