// This file draws the chart of an environment's last hour: a bar and a latency for each minute, and a mark for each
// rollout.

package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// chartHeight is the height of the tallest bar in pixels. Horizontal positions are percentages, so the chart fits any width.
const chartHeight = 80

// leastLatencyScale is the lowest top of the latency's scale in milliseconds, so that noise does not look like a spike.
const leastLatencyScale = 10

type trafficChart struct {
	model.Traffic
	Peak    int     // the requests of the busiest minute
	Slowest float64 // the highest mean latency of a minute, in milliseconds
	Bars    []trafficBar
	Targets []trafficBar // what a finger can tap: each covers several minutes, and leads to the worst of them
	Marks   []rolloutMark
}

type trafficBar struct {
	X                float64
	Requests, Errors int // the heights of the two bars, in pixels
	Latency          int // the height of the latency's mark, in pixels
	Title            string
	Start            string // the minute, in RFC 3339
}

type rolloutMark struct {
	X                    float64
	Rollout, Tone, Title string
}

// newTrafficChart lays out the chart. It returns nil if t is nil.
func newTrafficChart(t *model.Traffic, rollouts []model.Rollout, name func(version string) string) *trafficChart {
	if t == nil {
		return nil
	}
	c := &trafficChart{Traffic: *t}
	position := func(at time.Time) float64 { return 100 * (1 - t.Until.Sub(at).Hours()) }
	for _, m := range t.Minutes {
		c.Peak, c.Slowest = max(c.Peak, int(m.Requests)), max(c.Slowest, m.Mean)
	}
	height := func(n int64) int {
		if n == 0 {
			return 0
		}
		return max(2, int(n)*chartHeight/c.Peak) // Use at least two pixels, so that a single error stays visible.
	}
	for _, m := range t.Minutes {
		title := fmt.Sprintf("%s UTC: %s, %s", m.Start.UTC().Format("15:04"), count(int(m.Requests), "request"), count(int(m.Errors), "error"))
		title += fmt.Sprintf(", mean %.1f ms", m.Mean)
		c.Bars = append(c.Bars, trafficBar{
			X: position(m.Start), Requests: height(m.Requests), Errors: height(m.Errors), Title: title,
			Start:   m.Start.UTC().Format(time.RFC3339),
			Latency: int(chartHeight * m.Mean / max(c.Slowest, leastLatencyScale)),
		})
	}
	c.addTargets()
	for _, r := range rollouts {
		begun := r.State == model.Live || r.State == model.Reverted || r.State == model.Failed
		if r.PartOfUndo != "" && (r.Action == model.Stop || r.Action == model.Restart) { // An undo gets one mark.
			continue
		}
		if !begun || r.FinishedAt == nil || position(*r.FinishedAt) < 0 {
			continue
		}
		state := string(r.State)
		if r.Undone {
			state = "rolled back"
		}
		what := strings.TrimSpace(string(r.Action) + " " + name(r.Version))
		if r.PartOfUndo != "" {
			what = "undo"
		}
		title := fmt.Sprintf("%s UTC: %s, %s", r.FinishedAt.UTC().Format("15:04"), what, state)
		mark := rolloutMark{X: min(100, position(*r.FinishedAt)), Rollout: r.ID, Tone: tone(state), Title: title}
		// Draw the marks of successful rollouts underneath the others. Otherwise a rollback's mark could hide the failure that caused it.
		if state == string(model.Live) {
			c.Marks = slices.Insert(c.Marks, 0, mark)
		} else {
			c.Marks = append(c.Marks, mark)
		}
	}
	return c
}

// addTargets divides the hour into twelve parts. The worst minute of a part has the most errors, or else is slowest.
func (c *trafficChart) addTargets() {
	const parts = 12
	for part := range parts {
		bars := slices.DeleteFunc(slices.Clone(c.Bars), func(b trafficBar) bool {
			return min(max(0, int(b.X*parts/100)), parts-1) != part
		})
		if len(bars) == 0 {
			continue
		}
		worst := slices.MaxFunc(bars, func(a, b trafficBar) int {
			return cmp.Or(a.Errors-b.Errors, a.Latency-b.Latency, a.Requests-b.Requests)
		})
		worst.X = float64(part) * 100 / parts
		c.Targets = append(c.Targets, worst)
	}
}
