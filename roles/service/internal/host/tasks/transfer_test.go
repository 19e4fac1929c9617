// This file tests bulk transfers of a command's input and output that are interrupted, are repeated, or are faster than the command.

package tasks

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestInputTransferResumesWithoutGapsOrDuplicates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStream(t.Context(), model.ExecRequest{Input: true}, func(error) {})
		send := func(offset, size int64, data string) string {
			var answer strings.Builder
			conn := struct {
				io.Reader
				io.Writer
			}{strings.NewReader(data), &answer}
			require.NoError(t, s.receiveInput(t.Context(), wire.Transfer{Offset: offset, Size: size}, conn))
			return answer.String()
		}
		require.JSONEq(t, `{"offset": 3}`, send(0, 6, "abc"), "it is cut off")
		require.JSONEq(t, `{"offset": 6}`, send(0, 6, "abcdef"), "it is repeated")
		require.JSONEq(t, `{"offset": 9}`, send(9, 1, "x"), "it leaves a gap, so nothing is taken")
		require.Equal(t, "abcdef", s.input.String())

		send(6, model.MaxTransfer, strings.Repeat("x", model.MaxTransfer))
		require.LessOrEqual(t, s.input.Len(), streamBuffer+pieceSize, "the command reads nothing")
		s.end()
	})
}

func TestOutputTransferIsResentUntilAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStream(t.Context(), model.ExecRequest{}, func(error) {})
		const size = 3 * model.MaxTransfer
		go func() {
			_, _ = streamWriter{s, false}.Write(make([]byte, size))
			_, _ = streamWriter{s, true}.Write([]byte("done"))
			s.end()
		}()
		read := func(after int64) (chunks int64, out, errs int) {
			var conn bytes.Buffer
			require.NoError(t, s.sendOutput(t.Context(), after, &conn))
			for buffer := make([]byte, model.MaxCommandData); conn.Len() > 0; chunks++ {
				chunk, err := model.ReadChunk(&conn, buffer)
				require.NoError(t, err)
				if chunk.Stderr {
					errs += len(chunk.Data)
				} else {
					out += len(chunk.Data)
				}
			}
			return chunks, out, errs
		}
		first, out, _ := read(0)
		require.InDelta(t, model.MaxTransfer, out, model.MaxCommandData, "unconfirmed output is bounded")
		var after int64
		var outs, errs int
		for chunks := first; chunks > 0; after += chunks { // Read again from chunk 0, as if the first transfer had been lost.
			var o, e int
			chunks, o, e = read(after)
			outs, errs = outs+o, errs+e
		}
		require.Equal(t, []int{size, 4}, []int{outs, errs})
		forgotten, _, _ := read(0)
		require.Zero(t, forgotten)
	})
}
