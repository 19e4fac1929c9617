// This file tests parsing the time field on the page of a service's log.

package console

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestLogPageAcceptsADateOrATimeAsTheEndOfItsRange(t *testing.T) {
	for text, want := range map[string]string{
		"2026-03-01":                "2026-03-01T23:59:59.999Z",
		" 2026-03-01 14:00 ":        "2026-03-01T14:00:00.000Z",
		"2026-03-01 14:00:09":       "2026-03-01T14:00:09.000Z",
		"2026-03-01T14:02:09.113Z":  "2026-03-01T14:02:09.113Z",
		"2026-03-01T14:00:00+01:00": "2026-03-01T13:00:00.000Z",
	} {
		at, err := parseUntil(text)
		require.NoError(t, err, text)
		require.Equal(t, want, at.UTC().Format(model.LogTime), text)
	}
	_, err := parseUntil("noon")
	require.ErrorContains(t, err, `"noon" is not a time`)
}
