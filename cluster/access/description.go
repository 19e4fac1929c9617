// This file defines the description of a route, from which the OpenAPI document is generated.

package access

import "reflect"

// Doc describes a route.
type Doc struct {
	Summary    string
	Parameters []Parameter // excludes path parameters, which come from the pattern
	Request    Content     // zero if the request has no body
	Response   Content     // the body of a successful response
}

// Parameter is a query parameter or a header of a request.
type Parameter struct {
	Name        string
	Description string
	Header      bool
	Type        reflect.Type
}

// Query describes a query parameter whose values are of type T.
func Query[T any](name, description string) Parameter {
	return Parameter{Name: name, Description: description, Type: reflect.TypeFor[T]()}
}

// Header describes a request header.
func Header(name, description string) Parameter {
	return Parameter{Name: name, Description: description, Header: true, Type: reflect.TypeFor[string]()}
}

// Content is a body's media type and, for JSON, its Go type.
type Content struct {
	Media string
	Type  reflect.Type
}

// JSONOf describes a JSON body of type T.
func JSONOf[T any]() Content { return Content{Media: "application/json", Type: reflect.TypeFor[T]()} }
