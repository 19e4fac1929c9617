// This file tests that the quick search returns exactly the lines that the plain expression does.

package output

import (
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// The pieces have letters whose other case is longer or shorter, whole and broken colour codes, and invalid UTF-8.
var (
	letters = []string{
		"a", "A", "k", "K", "\u212a", "s", "\u017f", "é", "É", "ж", "Ж", "ab", "sk", "m", "1", " ", "\ufffd",
	}
	pieces = append([]string{
		"\x1b[31m", "\x1b[m", "\x1b[0K", "\x1b[K", "\x1b(B", "\x1b[1;2:3m", "\x1b", "\x1b[",
		"\xc3", "\xa9", "\xff", "\t",
	}, letters...)
	colourCode = regexp.MustCompile(`\x1b(\[[0-9;:]*m|\[0?K|\(B)`)
)

func drawExpression(t *rapid.T, depth int) string {
	part := func() string { return drawExpression(t, depth-1) }
	switch kind := rapid.IntRange(0, min(depth, 1)*7).Draw(t, "kind"); kind {
	case 0, 1:
		return strings.Join(rapid.SliceOfN(rapid.SampledFrom(letters), 1, 3).Draw(t, "letters"), "")
	case 2:
		return part() + part()
	case 3:
		return "(?:" + part() + "|" + part() + ")"
	case 4:
		return "(?i:" + part() + ")"
	case 5:
		return "(" + part() + ")" + rapid.SampledFrom([]string{"", "?", "*", "+", "{2}", "{0,2}"}).Draw(t, "times")
	case 6:
		return "(?:" + part() + "|)"
	}
	others := []string{
		".", "^", "$", `\b`, "[aA]", "[^k]", `\d`, "[aké]", "[m ]{2}", `\x1b`, `\n`, `\x{d800}`,
	}
	return rapid.SampledFrom(others).Draw(t, "other")
}

func TestSearchFindsExactlyWhatThePlainExpressionDoes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "output.log")
	rapid.Check(t, func(t *rapid.T) {
		l := NewLog(file, Limits{Keep: 20_000}) // It rotates after some fifty lines.
		defer l.Remove()
		texts := rapid.SliceOfN(rapid.SliceOfN(rapid.SampledFrom(pieces), 0, 8), 20, 150).Draw(t, "lines")
		const prefix = "2026-03-01T14:00:00.000Z 1 ask\t" // Only the text counts, although this has its letters.
		for _, text := range texts {
			l.Append([]byte(prefix+strings.Join(text, "")+"\n"), 1)
		}
		for range 20 {
			q, last := model.LogQuery{Grep: drawExpression(t, 3)}, rapid.IntRange(0, 5).Draw(t, "last")
			plain := regexp.MustCompile(q.Grep)
			var want []string
			for _, parts := range texts {
				if text := strings.Join(parts, ""); plain.MatchString(colourCode.ReplaceAllString(text, "")) {
					want = append(want, prefix+strings.ToValidUTF8(text, "?")+"\n")
				}
			}
			if last > 0 {
				want = want[max(0, len(want)-last):]
			}
			var found strings.Builder
			for page := (Page{More: true}); page.More; found.WriteString(page.Text) {
				var err error
				page, err = l.SearchUpTo(1000, q, last, page.Next)
				require.NoError(t, err)
			}
			require.Equal(t, strings.Join(want, ""), found.String(), q.Grep)
		}
	})
}

func TestSearchForAProcessFindsExactlyItsLines(t *testing.T) {
	file := filepath.Join(t.TempDir(), "output.log")
	// Each source has the names that select it. The last has the format of the first releases.
	names := map[string][]string{
		"1\t": {"web"}, "1 web\t": {"web"}, "1 work\t": {"work"}, "1 worker.1\t": {"worker", "worker.1"},
		"2 worker.10\t": {"worker"}, "1 work is done\t": {"web"},
	}
	rapid.Check(t, func(t *rapid.T) {
		l := NewLog(file, Limits{})
		defer l.Remove()
		process := rapid.SampledFrom([]string{"web", "work", "worker", "worker.1"}).Draw(t, "process")
		var want string
		for _, source := range rapid.SliceOf(rapid.SampledFrom(slices.Sorted(maps.Keys(names)))).Draw(t, "sources") {
			line := "2026-03-01T14:00:00.000Z " + source + "1 work\ttext\n"
			if l.Append([]byte(line), 1); slices.Contains(names[source], process) {
				want += line
			}
		}
		page, err := l.Search(model.LogQuery{Process: process}, 1000, "")
		require.NoError(t, err)
		require.Equal(t, want, page.Text)
	})
}

func TestSieveLetsOnlyLinesWithOneOfItsWordsPass(t *testing.T) {
	block := []byte("ready\nTimeOut\nan error\nti\x1b[1mmeout\nfatal\n")
	for expression, want := range map[string][]int{
		"(?i)timeout": {6, 23}, "fatal|panic": {35}, `\d+ panic$`: nil, "r?": {0, 6, 14, 23, 35},
		`[lf]a[rt]`: {35},
	} {
		require.Equal(t, want, newSieve(expression).lines(nil, block), expression)
	}
}
