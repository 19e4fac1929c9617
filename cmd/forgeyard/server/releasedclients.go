// This file adapts responses for the Go clients of earlier Forgeyard versions, which fail on unknown role names.

package server

import (
	"bytes"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
)

// releasedClient is the User-Agent prefix that identifies old Forgeyard clients. They send Go's default, whereas newer clients set their own.
const releasedClient = "Go-http-client/"

// hideNewRoles filters the responses to old Go clients, which fail on unknown role names. It removes
// the roles that were added in feature version 3 or later.
func hideNewRoles(route access.Route, next http.Handler) http.Handler {
	if !strings.HasPrefix(route.Pattern, "/v1/cluster/") || route.Stream {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.UserAgent(), releasedClient) {
			next.ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(roleFilter{w}, r)
	})
}

// roleFilter is a ResponseWriter that removes from a JSON response the roles that older clients do not
// know. It relies on access.WriteJSON writing the whole document in one call.
type roleFilter struct{ http.ResponseWriter }

func (f roleFilter) Unwrap() http.ResponseWriter { return f.ResponseWriter }

func (f roleFilter) Write(text []byte) (int, error) {
	if !strings.HasPrefix(f.Header().Get("Content-Type"), "application/json") {
		return f.ResponseWriter.Write(text)
	}
	var doc any
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if d.Decode(&doc) != nil {
		return f.ResponseWriter.Write(text)
	}
	e := json.NewEncoder(f.ResponseWriter)
	e.SetEscapeHTML(false)
	return len(text), e.Encode(withoutNewRoles(doc))
}

func withoutNewRoles(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for name, field := range v {
			v[name] = withoutNewRoles(field)
		}
	case []any:
		v = slices.DeleteFunc(v, isNewRole)
		for i := range v {
			v[i] = withoutNewRoles(v[i])
		}
		return v
	}
	return v
}

// isNewRole reports whether the decoded JSON value v refers to a role that old clients do not know. v
// may be the role's name, or an object with a "role" field.
func isNewRole(v any) bool {
	if object, ok := v.(map[string]any); ok {
		v = object["role"]
	}
	name, _ := v.(string)
	role, err := fsm.ParseRole(name)
	return err == nil && role.Feature() > fsm.Feature2
}
