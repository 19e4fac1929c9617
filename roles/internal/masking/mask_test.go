// This file tests masking, however a job's output is split into writes.

package masking

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSecretSplitAcrossWritesIsMasked(t *testing.T) {
	secrets := map[string]string{"A": "abcd", "B": "cdef", "C": "abcdxy", "KEY": "{\n  first-line\n  second-line\n}"}
	for text, want := range map[string]string{
		"1 abcd 2":                  "1 *** 2",
		"abcdef abcdxy abcdx abc":   "*** *** ***x abc",
		"<" + secrets["KEY"] + ">":  "<***>",
		"{ first-line second-line}": "{ *** ***}",
	} {
		for size := 1; size <= len(text); size++ {
			var out strings.Builder
			m := NewMasker(&out, secrets)
			for part := range slices.Chunk([]byte(text), size) {
				_, err := m.Write(part)
				require.NoError(t, err)
			}
			m.Flush()
			require.Equal(t, want, out.String(), "in writes of %d bytes", size)
		}
	}
	var out strings.Builder
	_, _ = NewMasker(&out, secrets).Write([]byte("progress: 5%"))
	require.Equal(t, "progress: 5%", out.String(), "other output stays live")
}
