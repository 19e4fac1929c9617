// This file tests how the env commands select and print a service's output.

package servicecmd

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/typedtime"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestEqualSinceAndUntilDatesSelectTheWholeDay(t *testing.T) {
	now := time.Date(2026, 3, 5, 12, 0, 0, 0, time.FixedZone("", 3600))
	for _, c := range []struct{ since, until, want string }{
		{"2026-03-01", "2026-03-01", "2026-03-01T22:59:59.999Z"},
		{"2026-03-01 14:00", "2026-03-01", "2026-03-01T22:59:59.999Z"},
		{"2026-03-01", "2026-03-02", "2026-03-01T23:00:00.000Z"},
		{"2026-03-01", "2026-03-01 14:00", "2026-03-01T13:00:00.000Z"},
		{"", "2026-03-01", "2026-02-28T23:00:00.000Z"},
	} {
		_, until, err := parsePeriod(c.since, c.until, typedtime.Reader{Now: now})
		require.NoError(t, err)
		require.Equal(t, c.want, until.UTC().Format(model.LogTime), c)
	}
}

func TestTaskOutputIsReadableWithAndWithoutColour(t *testing.T) {
	for colour, want := range map[bool]string{false: "\nINFO\tsent?\n", true: "\n\x1b[32mINFO\x1b[m\tsent?\x1b[0m\n"} {
		var p shell.Painter
		p.Colour = colour
		commandResult(model.Command{Log: "\x1b[32m\x1b[KINFO\x1b[m\tsent\a\r\n"}).Draw(&p)
		require.Contains(t, p.String(), want)
	}
}

func TestRolloutFailureOutputOmitsColourCodes(t *testing.T) {
	got := quoteLastLines([]string{"\x1b[31m\x1b[KERROR\x1b[m\tno database\r", "bye"})
	require.Equal(t, "\nthe candidate's last lines:\n  ERROR\tno database\n  bye", got)
}

func TestExecInterruptsSlowOutputToAcknowledgeWhatItHasPrinted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		written := 0
		write := untilConfirmationIsDue(func(model.Chunk) error { written++; <-time.After(4 * time.Second); return nil })
		for range 3 {
			require.NoError(t, write(model.Chunk{}))
		}
		require.ErrorIs(t, write(model.Chunk{}), errConfirmationDue)
		require.Equal(t, 3, written, "the refused chunk is sent again, so it must not be written")
	})
}
