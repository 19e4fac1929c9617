// This file tests the numeric parameters of the routes.

package api

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestNumericQueryParametersStayBackwardCompatible(t *testing.T) {
	read := func(text string) (int, error) {
		return number(httptest.NewRequest(http.MethodGet, "/?limit="+url.QueryEscape(text), nil), "limit", 50, 100)
	}
	for text, want := range map[string]int{"": 50, "0": 0, "00": 0, "+0": 0, "-0": 0, "007": 7, "100": 100} {
		got, err := read(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for _, text := range []string{"-1", "101", "1.5", "many"} {
		_, err := read(text)
		require.ErrorIs(t, err, model.ErrInvalid, text)
	}
}
