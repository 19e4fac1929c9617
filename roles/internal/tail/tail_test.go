// This file tests the bounded tail of the output of a task.

package tail

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// However the input is split, the buffer keeps the last bytes and counts all of them, in bounded memory.
func TestTailKeepsTheLastBytes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const limit = 8
		tl, all := New(limit), ""
		for _, piece := range rapid.SliceOf(rapid.StringN(0, 30, 30)).Draw(t, "pieces") {
			n, err := tl.Write([]byte(piece))
			require.NoError(t, err)
			require.Equal(t, len(piece), n)
			all += piece
			require.LessOrEqual(t, len(tl.buf), 2*limit)
		}
		require.Equal(t, all[max(0, len(all)-limit):], string(tl.Bytes()))
		require.EqualValues(t, len(all), tl.Total())
	})
}
