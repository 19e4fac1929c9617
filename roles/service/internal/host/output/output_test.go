// This file tests how a process's output becomes lines, and how coloured lines are found.

package output

import (
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestWriterSplitsOutputIntoLines(t *testing.T) {
	long, block := strings.Repeat("x", maxLine-2), strings.Repeat("x", bufferSize)
	for name, c := range map[string]struct {
		writes []string
		pause  time.Duration // the pause after each write
		want   []string
	}{
		"a long line is split between characters":   {[]string{long + "€€\n"}, 0, []string{long, "€€"}},
		"a long line is split before a colour":      {[]string{long + "\x1b[31mred\n"}, 0, []string{long, "\x1b[31mred"}},
		"a line in quick pieces stays whole":        {[]string{"a", "b\nc", "d\n"}, time.Second, []string{"ab", "cd"}},
		"a prompt appears without a line break":     {[]string{"waiting: "}, 3 * time.Second, []string{"waiting: "}},
		"a late line break adds no empty line":      {[]string{"a", "\r\n", "\n", "b\n"}, 3 * time.Second, []string{"a", "", "b"}},
		"steady dots appear":                        {[]string{".", ".", "."}, 900 * time.Millisecond, []string{"..."}},
		"half a character waits for its other half": {[]string{"a\xe2\x82", "\xac\n"}, 3 * time.Second, []string{"a", "€"}},
		"a colour alone is not a line":              {[]string{"a\n\x1b[0m", "b\n"}, 3 * time.Second, []string{"a", "\x1b[0mb"}},
		"a line of buffered output stays whole":     {[]string{block, "y\n"}, 30 * time.Second, []string{block + "y"}},
		"buffered output appears in the end":        {[]string{block}, 2 * time.Minute, []string{block}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLog(t, filepath.Join(t.TempDir(), "output.log"), Limits{})
				w := l.Writer("1", new(Tail))
				defer w.Flush()
				for _, text := range c.writes {
					_, err := w.Write([]byte(text))
					require.NoError(t, err)
					<-time.After(c.pause)
				}
				texts, _, _ := collect(t, l, model.LogQuery{}, 0, "")
				require.Equal(t, c.want, texts)
			})
		})
	}
}

func TestTailKeepsWholeCharacters(t *testing.T) {
	var last Tail
	last.add([]byte(strings.Repeat("€", tailWidth)))
	require.Equal(t, []string{strings.Repeat("€", tailWidth/3)}, last.Lines())
}

func TestGrepIgnoresColours(t *testing.T) {
	for _, line := range []string{"\x1b[31mERROR\x1b[0m: failed", "\x1b[01;31m\x1b[KERROR\x1b[m\x1b[K: failed", "\x1b[31mERROR\x1b(B\x1b[m: failed"} {
		for pattern, want := range map[string]bool{"^ERROR: failed$": true, "31": false} {
			f, err := newFilter(model.LogQuery{Grep: pattern})
			require.NoError(t, err)
			require.Equal(t, want, f.matches([]byte(linePrefix("1")+line+"\n")), "%q in %q", pattern, line)
		}
	}
}
