// This file tests the parsing of a job log into lines, colours and steps, as well as searching it and
// locating a failure. The results must not depend on how the log is split into chunks.

package joblog

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/require"
)

func chunked(log string, size int) Source {
	return func(offset int64, w io.Writer) error {
		for chunk := range slices.Chunk([]byte(log[offset:]), size) {
			if _, err := w.Write(chunk); err != nil {
				return err
			}
		}
		return nil
	}
}

func outline(t *testing.T, log string, chunk int, steps ...string) Outline {
	o, err := NewIndex(steps).Update(chunked(log, chunk), int64(len(log)))
	require.NoError(t, err)
	return o
}

func TestLogLineIsRenderedAsATerminalWouldShowIt(t *testing.T) {
	for raw, want := range map[string][]Span{
		"windows\r\n":                               {{"windows", ""}},
		"10%\r50%\r100%":                            {{"100%", ""}},
		"a long state\rdone":                        {{"doneng state", ""}},
		"a long state\r\x1b[Kdone":                  {{"done", ""}},
		"spin\x1b[2K\x1b[1Gok\b\bOK":                {{"OK", ""}},
		"\x1b[1;31mFAIL\x1b[m x":                    {{"FAIL", "f1 bold"}, {" x", ""}},
		"\x1b[38;5;46;4ma\x1b[48;2;0;0;200mb":       {{"a", "f2 underline"}, {"b", "f2 g4 underline"}},
		"\x1b]8;;http://x\x1b\\link\x1b]8;;\x1b\\":  {{"link", ""}},
		"\x1b]0;title\a\x1b[?25l\x1b[2J\x1b(Bt\x00": {{"t", ""}},
		"a\u202eb\xff":                              {{"a\ufffdb\ufffd", ""}},
		"cut\x1b[38;5":                              {{"cut", ""}},
	} {
		lines, err := outline(t, raw, 3).Read(chunked(raw, 3), 1, 1)
		require.NoError(t, err)
		require.Equal(t, []Line{{Number: 1, Spans: want}}, lines, "%q", raw)
	}
}

func TestEveryLineIsFoundByItsNumber(t *testing.T) {
	var log strings.Builder
	for n := 1; n <= 300; n++ {
		fmt.Fprintf(&log, "line %d\n", n)
	}
	text := strings.TrimSuffix(log.String(), "\n")
	for _, chunk := range []int{1, 7, 64, 1 << 20} {
		index := NewIndex(nil)
		_, err := index.Update(chunked(text[:1001], chunk), 1001) // Index only a first part of the log, which ends in the middle of a line.
		require.NoError(t, err)
		o, err := index.Update(chunked(text, chunk), int64(len(text)))
		require.NoError(t, err)
		require.Equal(t, 300, o.Lines)
		for n := 1; n <= 300; n++ {
			lines, err := o.Read(chunked(text, chunk), n, n)
			require.NoError(t, err)
			require.Equal(t, []Line{{Number: n, Spans: []Span{{Text: fmt.Sprint("line ", n)}}}}, lines)
		}
	}
}

func TestOverlongLogLinesAreTruncated(t *testing.T) {
	long := strings.Repeat("x", 3<<20) + "needle\n"
	log := strings.Repeat("progress\r", 1<<16) + "finished\r\n" + long + "last"
	read, o := chunked(log, 10_000), outline(t, log, 10_000)
	lines, err := o.Read(read, 1, 3)
	require.NoError(t, err)
	require.Equal(t, []string{"finished", long[:maxColumns], "last"}, []string{lines[0].Text(), lines[1].Text(), lines[2].Text()})
	require.Equal(t, []bool{false, true, false}, []bool{lines[0].Cut, lines[1].Cut, lines[2].Cut})
	var whole strings.Builder
	require.NoError(t, o.CopyLine(&whole, read, 2))
	require.True(t, long == whole.String())
	for _, text := range []string{"needle", "xx"} {
		hits, err := Search(read, text, 0, 10)
		require.NoError(t, err)
		require.Equal(t, []int{1, 2}, []int{hits.Total, hits.List[0].Line})
	}
}

func TestFailureSearchCoversOnlyTheLastStep(t *testing.T) {
	const log = "== step one\nFAIL, as expected\nno newline== step two\n== step invented\nTestFAILover\n3 PASSED, 0 FAILED\nFAILED: 0\n\x1b[31mFAILED\x1b[0m a.py\nFAIL\n"
	for _, chunk := range []int{1, 10, 1000} {
		o := outline(t, log, chunk, "one", "two", "three")
		require.Equal(t, []Step{{"one", 1, 2}, {"two", 3, 9}}, o.Steps)
		require.Equal(t, 8, o.Failure)
	}
	const compiler = "error: of another step\n== step cc\na.c:1:2: warning: unused\na.c:3:4: error: no type\nmake: *** Error 1\n"
	o := outline(t, compiler, 100, "cc")
	lines, err := o.Read(chunked(compiler, 100), 1, o.Lines)
	require.NoError(t, err)
	require.Equal(t, []int{0, 4}, []int{o.Failure, o.FirstError(lines)})
}

func TestSearchIgnoresCaseAndColours(t *testing.T) {
	const log = "nothing\n\x1b[31mÄrger\x1b[0m: Disk full, disk full\n\nDISK FULL\nno disk full"
	for _, chunk := range []int{1, 5, 1000} {
		hits, err := Search(chunked(log, chunk), "disk Full", 1, 1)
		require.NoError(t, err)
		require.Equal(t, Hits{Total: 3, List: []Hit{{Line: 4, Match: "DISK FULL"}}}, hits)
		hits, err = Search(chunked(log, chunk), "ärger: disk", 0, 10)
		require.NoError(t, err)
		require.Equal(t, []Hit{{Line: 2, Match: "Ärger: Disk", After: " full, disk full"}}, hits.List)
	}
}

// FuzzLog checks that no log loses a line or lets a control character through, and that a search finds existing lines.
func FuzzLog(f *testing.F) {
	f.Fuzz(func(t *testing.T, log string, chunk uint8, text string) {
		read, o := chunked(log, int(chunk)+1), outline(t, log, int(chunk)+1, "one", "two")
		lines, err := o.Read(read, 1, o.Lines)
		require.NoError(t, err)
		require.Len(t, lines, len(slices.Collect(strings.Lines(log))))
		for _, l := range lines {
			require.False(t, strings.ContainsFunc(l.Text(), func(r rune) bool { return r != '\t' && unicode.IsControl(r) }), "%q", l.Text())
		}
		hits, err := Search(read, text, 0, 10)
		require.NoError(t, err)
		for _, h := range hits.List {
			require.LessOrEqual(t, h.Line, o.Lines)
		}
	})
}
