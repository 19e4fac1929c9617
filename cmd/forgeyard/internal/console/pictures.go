// This file computes the geometry of the console's diagrams. Templates turn it into SVG, so that names are escaped like any other text.

package console

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/fsm"
)

// box is a rectangle with up to three lines of text.
type box struct {
	X, Y, Width       int
	Class             string
	Title, Line, Note string
	Link              string
}

// topology shows the members in a row, with an arrow from each to the node that it believes to be the leader.
type topology struct {
	Width  int
	Boxes  []box
	Arrows []string // SVG paths
}

func drawTopology(s health.ClusterStatus, report diagnosis.Report) topology {
	const width, gap, top = 200, 28, 56
	t := topology{Width: max(1, len(s.Members))*(width+gap) - gap + 4}
	centre := func(i int) int { return 2 + i*(width+gap) + width/2 }
	for i, m := range s.Members {
		state := memberState(s, m)
		b := box{X: centre(i) - width/2, Y: top, Width: width, Class: tone(state), Title: clip(m.Name, 20), Note: "its view is not known"}
		b.Line = strings.ToLower(m.Role.String()) + ", " + state
		if leads(s, m) {
			b.Line, b.Class = "leader, "+state, b.Class+" leader"
		}
		if m.State != fsm.Active {
			b.Line, b.Class = strings.ToLower(m.State.String())+", "+string(m.Health), "warn"
		}
		if n := factsOf(s, report, m); n != nil {
			follows, term := n.Leader, n.Term
			to := slices.IndexFunc(s.Members, func(l health.MemberRow) bool { return l.Name == follows })
			switch {
			case to < 0:
				b.Note, b.Class = fmt.Sprintf("knows no leader, term %d", term), "bad"
			case to == i:
				b.Note = fmt.Sprintf("leads term %d", term)
			default:
				b.Note = fmt.Sprintf("follows %s, term %d", clip(follows, 12), term)
				from, end, rise := centre(i), centre(to)+max(-80, min(80, 24*(i-to))), top-min(68, 28+20*max(i-to, to-i))
				t.Arrows = append(t.Arrows, fmt.Sprintf("M%d %d C%d %d %d %d %d %d", from, top, from, rise, end, rise, end, top-3))
			}
		}
		t.Boxes = append(t.Boxes, b)
	}
	return t
}

// leads reports whether the member is the leader now, and not merely the last one that this node knew.
func leads(s health.ClusterStatus, m health.MemberRow) bool {
	return m.Leader && s.Read == health.ReadQuorum
}

// timeline is a chart with a lane for each role and a box for each epoch. The changes are evenly spaced
// instead of drawn to scale. Otherwise a 100 ms failover would be invisible next to a week-long epoch.
type timeline struct {
	Width, Height int
	Lanes, Boxes  []box
	Marks         []box // a marker on the time axis for each change
}

func drawTimeline(s health.ClusterStatus, newestFirst []diagnosis.Change) timeline {
	const left, step, lane, together = 180, 124, 38, 300 * time.Millisecond
	t := timeline{Height: 26}
	laneOf, open := map[string]int{}, map[string]int{}
	var column time.Time
	for _, c := range slices.Backward(newestFirst) {
		i, seen := open[c.Subject]
		if c.At.Sub(column) > together || seen && t.Boxes[i].X == t.Marks[len(t.Marks)-1].X {
			column, t.Marks = c.At, append(t.Marks, box{X: left + len(t.Marks)*step, Title: c.At.Format("Jan 2 15:04:05")})
		}
		x := t.Marks[len(t.Marks)-1].X
		if seen {
			t.Boxes[i].Width = x - t.Boxes[i].X - 2
		} else {
			laneOf[c.Subject], t.Height = t.Height, t.Height+lane
			t.Lanes = append(t.Lanes, box{Y: laneOf[c.Subject], Title: strings.TrimPrefix(c.Subject, "role/")})
		}
		b := box{X: x, Y: laneOf[c.Subject], Class: "vacant", Title: doctor.Vacant, Note: c.Reason}
		if c.To != doctor.Vacant {
			owner := slices.IndexFunc(s.Members, func(m health.MemberRow) bool { return m.Name == c.To })
			b.Class, b.Title = fmt.Sprintf("owner%d", (owner+1)%6), fmt.Sprintf("%d %s", c.Epoch, clip(c.To, 10))
		}
		open[c.Subject], t.Boxes = len(t.Boxes), append(t.Boxes, b)
	}
	t.Width = left + (len(t.Marks)+1)*step
	for _, i := range open {
		t.Boxes[i].Width = t.Width - t.Boxes[i].X
	}
	// Mirror the picture, so that the present is beside the roles' names and needs no scrolling.
	for _, boxes := range [][]box{t.Boxes, t.Marks} {
		for i, b := range boxes {
			boxes[i].X = left + t.Width - b.X - b.Width
		}
	}
	return t
}

// lagSamples is the number of seconds of history that the replication lag sparklines show.
const lagSamples = 900

// lagHistory records the members' replication lag. It is sampled only when a page is viewed, so an unused console costs nothing.
type lagHistory struct {
	mu      sync.Mutex
	last    time.Time
	samples [][]health.MemberRow
}

func (h *lagHistory) add(s health.ClusterStatus) {
	h.mu.Lock()
	defer h.mu.Unlock()
	gap := s.ObservedAt.Sub(h.last)
	if gap > time.Minute {
		h.samples = nil // Start over after a gap, because a line across it would show data that was never sampled.
	}
	if gap >= tickEvery*9/10 {
		h.last, h.samples = s.ObservedAt, append(h.samples[max(0, len(h.samples)-lagSamples+1):], s.Members)
	}
}

// sparkline is a small line chart of 240 by 36 pixels. Unknown values leave gaps.
type sparkline struct {
	Path string
	Peak int64
}

func (h *lagHistory) lines(node fsm.NodeID) (lag, contact sparkline) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var lags, contacts []int64
	for _, members := range h.samples {
		if i := slices.IndexFunc(members, func(m health.MemberRow) bool { return m.Node == node }); i >= 0 {
			lags, contacts = append(lags, members[i].LagEntries), append(contacts, members[i].ContactMS)
		}
	}
	return drawSparkline(lags, 10), drawSparkline(contacts, 500)
}

// drawSparkline draws a sparkline that is scaled to its highest value. The parameter "least" is the
// minimum for the top of the scale, so that noise does not look like a spike.
func drawSparkline(values []int64, least int64) (s sparkline) {
	s.Peak = slices.Max(append([]int64{0}, values...))
	var path strings.Builder
	for i, v := range values {
		if v < 0 {
			continue
		}
		x, y := 2+236*float64(i)/float64(max(1, len(values)-1)), 33-30*float64(v)/float64(max(s.Peak, least))
		if i == 0 || values[i-1] < 0 {
			fmt.Fprintf(&path, "M%.1f %.1f", x, y)
		}
		fmt.Fprintf(&path, "L%.1f %.1f", x, y)
	}
	s.Path = path.String()
	return s
}
