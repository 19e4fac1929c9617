// This file implements --watch. A terminal is redrawn in place, and a pipe gets one JSON document for each change.

package shell

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

const (
	watchInterval = time.Second
	home          = "\x1b[H"
	eraseLine     = "\x1b[K"
	EraseBelow    = "\x1b[J"
)

// fetch is a function that reads the watched data. It returns the document, and a function that draws it.
type fetch func(ctx context.Context) (doc any, draw func(*Painter), err error)

// Watch shows the result of read repeatedly until ctx is done, which is not an error. A failed read is shown and
// retried, because users often watch during an outage.
func (a *App) Watch(ctx context.Context, read fetch) error {
	show := a.watchLines()
	if a.IO.OutTTY && a.IO.Getenv("TERM") != "dumb" && (a.Format == FormatTable || a.Format == FormatWide) {
		show = a.watchScreen
		if _, err := io.WriteString(a.IO.Out, "\x1b[2J"); err != nil {
			return err
		}
	}
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		doc, draw, err := read(ctx)
		if ctx.Err() != nil {
			return Verdict{ExitInterrupted}
		}
		if err := show(doc, draw, err); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return Verdict{ExitInterrupted}
		case <-tick.C:
		}
	}
}

func (a *App) watchScreen(_ any, draw func(*Painter), err error) error {
	p := a.Painter()
	if err != nil {
		_, problem := Explain(err)
		p.Prose("%s - %s", p.Bad("NO ANSWER"), problem.Message)
	} else {
		draw(p)
	}
	p.Line("every %s, Ctrl-C ends", watchInterval.String())
	text := strings.ReplaceAll(p.String(), "\n", eraseLine+"\n")
	_, werr := io.WriteString(a.IO.Out, home+text+EraseBelow)
	return werr
}

// watchLines returns a function that prints each polled result as a line of JSON. The function skips a
// result that equals the previous one, apart from its time values.
func (a *App) watchLines() func(any, func(*Painter), error) error {
	var last []byte
	return func(doc any, _ func(*Painter), err error) error {
		if err != nil {
			_, p := Explain(err)
			doc = map[string]any{"error": p}
		}
		line, jerr := json.Marshal(doc)
		if jerr != nil {
			return fmt.Errorf("encode: %w", jerr)
		}
		essence, jerr := timeless(line)
		if jerr != nil {
			return jerr
		}
		if bytes.Equal(essence, last) {
			return nil
		}
		last = essence
		_, werr := a.IO.Out.Write(append(line, '\n'))
		return werr
	}
}

// timeless removes the fields of a document that change at every read: timestamps, ages and the Raft log's position.
func timeless(doc []byte) ([]byte, error) {
	var v any
	if err := json.Unmarshal(doc, &v); err != nil {
		return nil, errors.Join(errors.New("the watched document is not valid JSON"), err)
	}
	return json.Marshal(stripTimes(v))
}

func stripTimes(v any) any {
	switch x := v.(type) {
	case map[string]any:
		for k, inner := range x {
			if strings.HasSuffix(k, "_ms") || strings.HasSuffix(k, "_at") || k == "applied_index" ||
				k == "lag_entries" || k == "observed_by" || k == "observed_by_name" || k == "observed_as" {
				delete(x, k)
				continue
			}
			x[k] = stripTimes(inner)
		}
	case []any:
		for i := range x {
			x[i] = stripTimes(x[i])
		}
	}
	return v
}

// SilentFor is how long a run may make no progress before the user is told why.
const SilentFor = 2 * time.Second
