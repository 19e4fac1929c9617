// This file compares the choice with a model that knows which writes each restore point has.

package restorepoint

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// writes is a set of writes, which are numbered.
type writes map[int]bool

func (w writes) lacks(other writes) (missing []int) {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(other)), func(n int) bool { return w[n] })
}

// server simulates one copy of a fleet with a PostgreSQL.
type server struct {
	*world
	origin Origin
	data   writes
	stream string // "" while no WAL is stored
	end    Position
}

// world is the repository that the copies share, with the truth about it.
type world struct {
	Catalogue
	random    *rand.Rand
	now       time.Time
	count     int
	contents  map[string]writes // by the id of a dump, or by a stream and a position
	discarded writes
}

func (w *world) next() int {
	w.count++
	return w.count
}

func (w *world) wait(least, most int) {
	w.now = w.now.Add(time.Duration(least+w.random.IntN(most-least+1)) * time.Second)
}

func (s *server) nextOrigin() Origin {
	s.origin.Number++
	return s.origin
}

func keyOf(stream string, p Position) string { return fmt.Sprint(stream, " ", p) }

func (w *world) contentsOf(s Source) writes {
	if s.Point.Kind == WAL {
		return w.contents[keyOf(s.Point.Span.Stream, s.Stop.After)]
	}
	return w.contents[s.Point.ID]
}

// storePiece adds a reading to each span that reaches the end of the server's stream.
func (s *server) storePiece() Reading {
	r := Reading{s.now, s.end, s.end + 10}
	s.end = r.To
	s.contents[keyOf(s.stream, s.end)] = maps.Clone(s.data)
	for i := range s.Points {
		span := &s.Points[i].Span
		if span.Stream != s.stream {
			continue
		}
		if span.StoredUntil = s.now; span.Gap == nil {
			span.Readings, span.Last = append(slices.Clip(span.Readings), r), r.To
		}
	}
	return r
}

func (s *server) beginSpan() Span {
	end := s.storePiece().To
	readings := []Reading{{s.now, end, end}}
	return Span{Stream: s.stream, Start: end, First: end, Last: end, Readings: readings, StoredUntil: s.now}
}

func (s *server) write() {
	s.wait(1, 50)
	s.data[s.next()] = true
	if s.stream != "" {
		s.storePiece()
	}
}

func (s *server) takeBase() {
	s.wait(1, 50)
	if s.stream == "" {
		s.stream = fmt.Sprint("s", s.next())
	}
	p := Point{ID: fmt.Sprintf("b%07d", s.next()), Kind: WAL, Origin: s.nextOrigin(), Taken: s.now}
	p.Span = s.beginSpan()
	if s.random.IntN(5) == 0 {
		p.Doubt = errors.New("the base backup is damaged")
	}
	s.Points = append(s.Points, p)
}

func (s *server) takeDump() {
	s.wait(1, 50)
	p := Point{ID: fmt.Sprintf("d%07d", s.next()), Kind: Dump, Origin: s.nextOrigin(), Began: s.now}
	s.contents[p.ID] = maps.Clone(s.data)
	for range s.random.IntN(3) {
		s.write()
	}
	s.wait(1, 50)
	if p.Taken = s.now; s.random.IntN(5) == 0 {
		p.Doubt = errors.New("the dump has shrunk")
	}
	s.Points = append(s.Points, p)
}

func (s *server) losePiece() {
	for i := range s.Points {
		if span := &s.Points[i].Span; s.stream != "" && span.Stream == s.stream && span.Gap == nil {
			span.Gap = errors.New("a piece is missing")
		}
	}
	s.write()
}

// stepClock steps the clock between two readings.
func (s *server) stepClock() {
	if s.stream != "" {
		s.write()
		s.wait(-7200, 7200)
		s.write()
	}
}

// restore goes back to an earlier dump or moment, as a user would name it.
func (s *server) restore() {
	points := matching(s.pointsOf(s.origin), func(p Point) bool { return p.Doubt == nil })
	if len(points) == 0 {
		return
	}
	source := Source{Point: points[s.random.IntN(len(points))]}
	if readings := source.Point.Span.Readings; len(readings) > 0 {
		r := readings[s.random.IntN(len(readings))]
		source.Stop = stopAt(source.Point, r.Time, r.To)
	}
	s.wait(1, 50)
	restored := s.contentsOf(source)
	for _, n := range restored.lacks(s.data) {
		s.discarded[n] = true
	}
	maps.DeleteFunc(s.discarded, func(n int, _ bool) bool { return restored[n] })
	switched := Switch{s.nextOrigin(), s.now, source.ID(), s.stream, 0}
	s.data, s.stream = maps.Clone(restored), ""
	s.Switches = append(s.Switches, switched)
	if p := source.Point; p.Kind == WAL { // Its WAL continues from the same base backup.
		s.stream = fmt.Sprint("s", s.next())
		p.Origin, p.Span = switched.Origin, s.beginSpan()
		s.Points = append(s.Points, p)
	}
}

// expectation returns the record of a fleet that was restored from a backup of this server.
func (s *server) expectation() Expectation {
	return Expectation{Origin: Origin{Fleet: "ours", Generation: 9}, Recorded: s.origin, Restored: true}
}

// rehearse recovers a second copy, which takes a test order and backs it up. It returns nil if that is refused.
func (s *server) rehearse() *server {
	c := s.Catalogue
	c.Own = s.expectation()
	plan, err := Choose(c, Newest())
	if err != nil {
		return nil
	}
	origin := Origin{Fleet: "ours", Generation: 2}.Continue(Past{Recorded: s.origin, Restored: plan.Descent})
	copied := &server{world: s.world, origin: origin, data: maps.Clone(s.contentsOf(plan.Source))}
	copied.write()
	copied.takeDump()
	return copied
}

// simulate returns production after some random steps, and a rehearsal that production has outlived, or nil.
func simulate(seed uint64) (production, rehearsal *server) {
	w := &world{
		random: rand.New(rand.NewPCG(seed, 0)), now: at(0), contents: map[string]writes{}, discarded: writes{},
	}
	s := &server{world: w, origin: numbered(0), data: writes{}}
	s.takeBase()
	steps := []func(){
		s.write, s.write, s.write, s.takeBase, s.takeDump, s.takeDump, s.losePiece, s.restore,
		func() { s.stream = ""; s.wait(1, 600) }, // The stream ends.
	}
	if seed%3 == 0 {
		steps = append(steps, s.stepClock)
	}
	for range w.random.IntN(12) {
		steps[w.random.IntN(len(steps))]()
	}
	if seed%4 == 1 {
		rehearsal = s.rehearse()
		[]func(){s.takeBase, s.takeDump, s.write}[w.random.IntN(3)]()
	}
	return s, rehearsal
}

// soundWrites returns the writes of a lineage that were not discarded, and that a point without a doubt has.
func (s *server) soundWrites() writes {
	sound := writes{}
	for _, p := range s.pointsOf(s.origin) {
		for n := range s.contentsOf(Source{Point: p, Stop: stopAtEnd(p)}) {
			if p.Doubt == nil && s.data[n] {
				sound[n] = true
			}
		}
	}
	return sound
}

func TestNewestLacksNoWriteOfASoundPointUnlessItSaysSo(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(20000) {
		production, rehearsal := simulate(seed)
		c := production.Catalogue
		c.Own = production.expectation()
		if rehearsal != nil && seed%8 == 1 { // The fleet's newest backup is the rehearsal's.
			c.Own = rehearsal.expectation()
		}
		plan, err := Choose(c, Newest())
		sound := production.soundWrites()
		if err != nil {
			isJustified := errors.Is(err, ErrForked) && rehearsal != nil ||
				slices.ContainsFunc(c.Points, func(p Point) bool { return p.Doubt != nil })
			require.True(t, isJustified, "seed %d: %v", seed, err)
			seen["refused: "+strings.Fields(err.Error())[1]]++
			continue
		}
		restored := production.contentsOf(plan.Source)
		require.NoError(t, plan.Point.Doubt, "seed %d", seed)
		require.Len(t, production.discarded.lacks(restored), len(restored), "seed %d: a discarded write is back", seed)
		if missing := restored.lacks(sound); len(missing) > 0 {
			require.NotEmpty(t, plan.Warning(), "seed %d: %s silently lacks %v", seed, plan.Source, missing)
			require.Zero(t, seed%3, "seed %d: with a steady clock, %s must not lack %v", seed, plan.Source, missing)
		}
		seen[fmt.Sprint(plan.Point.Kind, " ", plan.Loss != nil, " ", len(c.Switches) > 0)]++
	}
	t.Log(seen)
	require.GreaterOrEqual(t, len(seen), 10, "each kind of outcome has occurred")
}
