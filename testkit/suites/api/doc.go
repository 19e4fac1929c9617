// Package api calls every route through the typed client, and checks each request and answer against the OpenAPI
// document.
package api
