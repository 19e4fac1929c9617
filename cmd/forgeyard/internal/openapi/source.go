// This file provides the comments and constants of the API's types, which are extracted from the source because reflection cannot see them.

package openapi

import (
	_ "embed"
	"encoding/json"
	"reflect"
	"sync"
)

//go:generate go test -run TestGeneratedTypeDescriptionsMatchTheGoTypes . -update
//go:embed source.json
var sourceFile []byte

// source is what the Go source says about one type.
type source struct {
	Comment string            `json:"comment,omitempty"`
	Fields  map[string]string `json:"fields,omitempty"` // comments, by the field's Go name
	Values  []string          `json:"values,omitempty"` // Values holds the values of a string type's constants.
}

var sources = sync.OnceValue(func() (all map[string]source) {
	_ = json.Unmarshal(sourceFile, &all) // The error is ignored, because a test checks the embedded file.
	return all
})

func sourceOf(t reflect.Type) source { return sources()[packageOf(t)+"."+t.Name()] }
