// This file tests searching a log in pages, across rotations, keeper restarts and a full disk.

package output

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// collect reads the pages of a search, and returns the texts of its lines, its notes and the cursor that follows them.
func collect(t *testing.T, l *Log, q model.LogQuery, n int, after string) (texts []string, notes, next string) {
	for more := true; more; {
		page, err := l.Search(q, n, after)
		require.NoError(t, err)
		require.LessOrEqual(t, len(page.Text), wire.MaxLogBytes)
		for _, line := range (model.HostLog{Text: page.Text}).Lines() {
			texts = append(texts, line.Text)
		}
		notes, after, more = notes+page.Note, page.Next, page.More
	}
	return texts, notes, after
}

func newLog(t *testing.T, file string, limits Limits) *Log {
	l := NewLog(file, limits)
	t.Cleanup(l.Close)
	return l
}

func say(l *Log, source, text string) { _, _ = fmt.Fprintln(l.Writer(source, new(Tail)), text) }

func TestSearchFindsLinesInRotatedLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, began := filepath.Join(t.TempDir(), "output.log"), time.Now()
		require.NoError(t, os.WriteFile(file+".1", []byte("1999-01-01T00:00:00.000Z 0.9 of an earlier keeper\n"), 0o600))
		l := newLog(t, file, Limits{})
		for _, line := range [][2]string{{"1", "\tat Cart.java"}, {"2 web", "worker is a word"}, {"2 worker.1", "Timeout"}, {"2 worker.2", "done"}} {
			<-time.After(time.Hour)
			say(l, line[0], line[1])
		}
		for name, c := range map[string]struct {
			query model.LogQuery
			n     int
			want  []string
		}{
			"all":                  {model.LogQuery{}, 0, []string{"of an earlier keeper", "\tat Cart.java", "worker is a word", "Timeout", "done"}},
			"the last":             {model.LogQuery{}, 2, []string{"Timeout", "done"}},
			"since":                {model.LogQuery{Since: began.Add(3 * time.Hour)}, 0, []string{"Timeout", "done"}},
			"the last until":       {model.LogQuery{Until: began.Add(2 * time.Hour)}, 1, []string{"worker is a word"}},
			"grep sees only texts": {model.LogQuery{Grep: "(?i)^timeout$|worker"}, 0, []string{"worker is a word", "Timeout"}},
			"a process":            {model.LogQuery{Process: "worker"}, 0, []string{"Timeout", "done"}},
			"one copy":             {model.LogQuery{Process: "worker.2"}, 0, []string{"done"}},
			"the only one is web":  {model.LogQuery{Process: "web", Since: began}, 0, []string{"\tat Cart.java", "worker is a word"}},
			"nothing":              {model.LogQuery{Grep: "absent"}, 5, nil},
		} {
			texts, notes, _ := collect(t, l, c.query, c.n, "")
			require.Equal(t, c.want, texts, name)
			require.Empty(t, notes, name)
		}
		page, err := l.Read(1, "")
		require.NoError(t, err)
		require.Equal(t, "2000-01-01T04:00:00.000Z 2 worker.2 done\n", page.Text, "the answer without pages keeps its form")
	})
}

func TestLogCursorsSurviveRotationsAndKeeperRestarts(t *testing.T) {
	file, limits := filepath.Join(t.TempDir(), "output.log"), Limits{Keep: 2 << 20}
	l, written := newLog(t, file, limits), 0
	write := func(lines int) {
		for range lines {
			written++
			say(l, "1", fmt.Sprintf("%0200d", written))
		}
	}
	requireLast := func(texts []string, n int) {
		require.Len(t, texts, n)
		for i, text := range texts {
			require.Equal(t, fmt.Sprintf("%0200d", written-n+i+1), text)
		}
	}
	write(2500)
	texts, notes, cursor := collect(t, l, model.LogQuery{}, 2000, "")
	requireLast(texts, 2000)
	require.Empty(t, notes)
	page, err := l.Read(2000, "")
	require.NoError(t, err)
	require.True(t, strings.HasSuffix(page.Text, "02500\n"), "without pages the newest lines fit")

	write(1500)
	l.Close()
	l = newLog(t, file, limits)
	write(1500)
	texts, notes, cursor = collect(t, l, model.LogQuery{}, 0, cursor)
	requireLast(texts, 3000)
	require.Empty(t, notes)

	write(12_000)
	texts, notes, _ = collect(t, l, model.LogQuery{}, 0, cursor)
	requireLast(texts, len(texts))
	require.Contains(t, notes, "were deleted before they could be read")
	all, notes, _ := collect(t, l, model.LogQuery{}, 0, "")
	require.Equal(t, texts, all)
	require.Contains(t, notes, "are no longer kept")
	require.InDelta(t, limits.Keep, len(all)*228, float64(limits.Keep)/filesPerLog)

	l.Remove()
	left, err := os.ReadDir(filepath.Dir(file))
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestLogShrinksAndDropsLinesOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, free := filepath.Join(t.TempDir(), "output.log"), int64(1<<30)
		limits := Limits{Keep: 4 << 20, DiskFree: func(string) (int64, error) { return free, nil }}
		l := newLog(t, file, limits)
		write := func() {
			for range 200 {
				say(l, "1", strings.Repeat("x", 10<<10))
			}
		}
		write()
		free = dropAt - 10<<20
		write()
		_, notes, cursor := collect(t, l, model.LogQuery{}, 0, "")
		require.Contains(t, notes, "no longer kept")
		free = 1 << 30
		<-time.After(time.Second)
		say(l, "1", "again")
		texts, _, _ := collect(t, newLog(t, file, limits), model.LogQuery{}, 0, cursor)
		require.Len(t, texts, 2)
		require.Regexp(t, `^== \d+ earlier lines were dropped, because the disk was full$`, texts[1])
	})
}
