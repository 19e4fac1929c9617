// This test checks that the daemon enforces the size limit of a log, even if the agent does not.

package runner_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// The daemon accepts the longest log that a well-behaved agent can send, including the truncation
// notice. It refuses any further byte with a permanent error.
func TestDaemonRefusesLogBytesBeyondTheSizeLimit(t *testing.T) {
	t.Parallel()
	d := newStoreDaemon(t)
	d.speak("a", "d1")
	lease := d.lease("a", nil)
	d.exec(`UPDATE forge.leases SET log_bytes = $2 WHERE id = $1::text::uuid`, lease, wire.MaxLog-10)
	refused := func(offset int64, n int) {
		t.Helper()
		s, _ := d.logStream("a", lease)
		require.NoError(t, s.Send(t.Context(), wire.Frame{Chunk: &wire.Chunk{Offset: offset, Data: []byte(strings.Repeat("x", n))}}))
		_, err := s.Receive(t.Context())
		var full *wire.Refused
		require.ErrorAs(t, err, &full)
		require.Equal(t, []any{"FY-LOG-004", false}, []any{full.Code, full.Retry}, full.Reason)
	}
	refused(wire.MaxLog-10, 11)
	s, at := d.logStream("a", lease)
	require.EqualValues(t, wire.MaxLog-10, at)
	require.EqualValues(t, wire.MaxLog, s.write(at, strings.Repeat("x", 10)))
	refused(wire.MaxLog, 1)
	refused(1<<63-1, 1)
	require.EqualValues(t, wire.MaxLog, one[int64](d.plane, `SELECT log_bytes FROM forge.leases WHERE id = $1::text::uuid`, lease))
	require.Equal(t, 1, one[int](d.plane, `SELECT count(*) FROM forge.log_chunks`))
}
