// Package openapi describes the mounted routes as an OpenAPI 3.1 document. Paths and permissions come from the routes
// themselves, schemas from the Go types, descriptions and enums from their source, and the rest from Route.Doc
// or the table in operations.go.
package openapi

import (
	"cmp"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	deploy "github.com/forgeyard/forgeyard/roles/deploy/model"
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
	Scope      string                `json:"x-scope,omitempty"` // the kind of resource that a scoped permission must cover
	StepUp     bool                  `json:"x-step-up,omitempty"`
	Security   []map[string][]string `json:"security"`
	Parameters []parameter           `json:"parameters,omitempty"`
	Request    *body                 `json:"requestBody,omitempty"`
	Responses  map[string]*body      `json:"responses"`
}

type parameter struct {
	Name        string  `json:"name"`
	In          string  `json:"in"`
	Description string  `json:"description,omitempty"`
	Required    bool    `json:"required,omitempty"`
	Schema      *schema `json:"schema"`
}

type body struct {
	Description string           `json:"description"`
	Required    bool             `json:"required,omitempty"`
	Content     map[string]media `json:"content"`
}

type media struct {
	Schema *schema `json:"schema"`
	Event  *schema `json:"x-event-data,omitempty"` // Event is the schema of each server-sent event.
}

const (
	eventStream = "text/event-stream"
	docsPattern = "/v1/docs/{page...}"
)

var (
	wildcard = regexp.MustCompile(`\{(\w+)(\.\.\.)?\}`)
	nonWord  = regexp.MustCompile(`\W+`)
)

// Covers reports whether a route belongs to the API; the console's pages do not.
func Covers(r access.Route) bool {
	return !strings.HasPrefix(r.Pattern, "/console/") && r.Pattern != "/{$}"
}

// Describe builds the document. A route without a Doc, such as an embedder's, has no summary and no schemas.
func Describe(routes []access.Route, version string) Document {
	doc := Document{
		OpenAPI: "3.1.0", Info: map[string]string{"title": "Forgeyard", "version": cmp.Or(version, "dev")}, Paths: map[string]map[string]operation{},
	}
	doc.Components.Schemas = schemas{}
	doc.Components.Security = map[string]map[string]string{
		"token": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT"}, "certificate": {"type": "mutualTLS"},
	}
	docOf := func(r access.Route) access.Doc {
		if r.Doc != nil {
			return *r.Doc
		}
		return access.Doc{}
	}
	routes = slices.DeleteFunc(slices.Clone(routes), func(r access.Route) bool { return !Covers(r) })
	answers := builder{all: doc.Components.Schemas}
	for _, r := range routes { // Responses come first, because a request's schema must not reuse a response schema's name.
		answers.body("", docOf(r).Response)
	}
	requests := builder{all: doc.Components.Schemas, answers: maps.Clone(doc.Components.Schemas)}
	for _, r := range routes {
		path := wildcard.ReplaceAllString(r.Pattern, "{$1}")
		if doc.Paths[path] == nil {
			doc.Paths[path] = map[string]operation{}
		}
		doc.Paths[path][strings.ToLower(r.Method)] = operationOf(r, docOf(r), requests, answers)
	}
	return doc
}

func operationOf(r access.Route, d access.Doc, requests, answers builder) operation {
	op := operation{
		ID:      strings.Trim(nonWord.ReplaceAllString(strings.ToLower(r.Method)+r.Pattern, "_"), "_"),
		Summary: d.Summary, Permission: r.Permission, StepUp: r.StepUp,
		Security: []map[string][]string{},
		Responses: map[string]*body{
			"2XX": answers.body("Success", d.Response), "default": answers.body("A refusal or a failure", access.JSONOf[access.Document]()),
		},
	}
	if r.Scope != nil {
		op.Scope = r.Scope.Of
	}
	if r.Permission != access.Public {
		op.Security = append(op.Security, map[string][]string{"certificate": {}})
		if !r.StepUp {
			op.Security = append(op.Security, map[string][]string{"token": {}})
		}
	} else if d.Response.Media == "text/plain" && r.Pattern != "/metrics" {
		op.Responses["503"] = answers.body("A check fails", d.Response)
	}
	if r.Pattern == docsPattern { // The empty page name is valid here, and returns the list of pages.
		maps.Copy(op.Responses["2XX"].Content, answers.body("", access.JSONOf[deploy.DocsDocument]()).Content)
	}
	for _, name := range wildcard.FindAllStringSubmatch(r.Pattern, -1) {
		p := parameter{Name: name[1], In: "path", Required: true, Schema: &schema{Type: "string"}}
		if name[2] != "" {
			p.Description = "It may have slashes."
		}
		op.Parameters = append(op.Parameters, p)
	}
	for _, p := range d.Parameters {
		in := "query"
		if p.Header {
			in = "header"
		}
		op.Parameters = append(op.Parameters,
			parameter{Name: p.Name, In: in, Description: p.Description, Schema: requests.of(cmp.Or(p.Type, reflect.TypeFor[string]()))})
	}
	if d.Request != (access.Content{}) {
		op.Request = requests.body("The request", d.Request)
		op.Request.Required = d.Request.Media != "*/*"
	}
	return op
}

func (b builder) body(description string, c access.Content) *body {
	out := &body{Description: description, Content: map[string]media{}}
	switch {
	case c.Media == "":
	case c.Media == eventStream && c.Type != nil:
		text := "Server-sent events. Each has an id from which to resume, a kind as its event, and JSON as its data: see x-event-data."
		out.Content[c.Media] = media{Schema: &schema{Type: "string", Description: text}, Event: b.of(c.Type)}
	case c.Type != nil:
		out.Content[c.Media] = media{Schema: b.of(c.Type)}
	case strings.HasPrefix(c.Media, "text/"):
		out.Content[c.Media] = media{Schema: &schema{Type: "string"}}
	default:
		out.Content[c.Media] = media{Schema: &schema{Type: "string", Format: "binary"}}
	}
	return out
}

// Route returns the route that serves the OpenAPI document. The callback supplies the routes to describe.
func Route(mounted func() []access.Route, version string) access.Route {
	doc := &access.Doc{Summary: "This document", Response: access.JSONOf[map[string]any]()}
	return access.Route{Method: http.MethodGet, Pattern: Path, Permission: access.ClusterRead, Doc: doc,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			access.WriteJSON(w, http.StatusOK, Describe(mounted(), version))
		})}
}
