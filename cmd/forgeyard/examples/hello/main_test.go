// This is the example application's own test, which its build runs.

package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestExamplePageShowsTheVersion(t *testing.T) {
	page := httptest.NewRecorder()
	handler().ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/", nil))
	if !strings.Contains(page.Body.String(), "(version dev)") {
		t.Fatalf("the page says %q", page.Body)
	}
}
