// This file tests that a real shell reads each word back unchanged.

package shellword

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestShellReadsEachWordBackUnchanged(t *testing.T) {
	text := rapid.StringOf(rapid.RuneFrom([]rune("ab1./:@+=,-_ \t\n'\"`$&|;<>()[]{}*?!#~\\é")))
	rapid.Check(t, func(t *rapid.T) {
		command, want := `printf '%s\0'`, ""
		for _, word := range rapid.SliceOfN(text, 1, 10).Draw(t, "words") {
			command += " " + Quote(word) + " " + Argument(word)
			want += strings.Repeat(word+"\x00", 2)
		}
		got, err := exec.Command("sh", "-c", command).Output()
		require.NoError(t, err, command)
		require.Equal(t, want, string(got), command)
	})
}

func TestOrdinaryArgumentsGetNoQuotes(t *testing.T) {
	for _, word := range []string{"shop/production", "./db/install.sh", "root@10.0.0.1:22", "env=production"} {
		require.Equal(t, word, Argument(word))
	}
}
