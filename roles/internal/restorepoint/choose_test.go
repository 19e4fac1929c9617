// This file tests each rule of the choice on a small catalogue.

package restorepoint

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func at(second int) time.Time { return time.Date(2027, 1, 5, 12, 0, second, 0, time.UTC) }

func numbered(n uint64) Origin { return Origin{Fleet: "ours", Generation: 1, Number: n} }

func dump(id string, number uint64, began, ended int) Point {
	return Point{ID: id, Kind: Dump, Origin: numbered(number), Began: at(began), Taken: at(ended)}
}

func files(id string, kind Kind, number uint64, taken int) Point {
	return Point{ID: id, Kind: kind, Origin: numbered(number), Taken: at(taken)}
}

// span returns a base backup with a reading at each of some seconds. The first is at a position, and each later one is
// ten bytes further.
func span(id string, number uint64, first Position, seconds ...int) Point {
	s := Span{Stream: "wal", Start: first, First: first, Last: first}
	for i, second := range seconds {
		from := s.Last
		s.Last = first + Position(10*i)
		s.Readings = append(s.Readings, Reading{at(second), from, s.Last})
	}
	s.StoredUntil = at(seconds[len(seconds)-1])
	return Point{ID: id, Kind: WAL, Origin: numbered(number), Taken: at(seconds[0]), Span: s}
}

func (p Point) with(change func(*Point)) Point {
	change(&p)
	return p
}

var errGap, errShrunk = errors.New("a piece is missing"), errors.New("it has shrunk")

func gapped(p *Point)  { p.Span.Gap = errGap }
func doubted(p *Point) { p.Doubt = errShrunk }
func undated(p *Point) { p.Began = time.Time{} }

// recovered returns the catalogue of a fleet whose database was restored, and knows no snapshot.
func recovered(points ...Point) Catalogue {
	own := Expectation{Origin: Origin{Fleet: "ours", Generation: 9}, Recorded: numbered(0), Restored: true}
	return Catalogue{Points: points, Own: own}
}

// outcome describes a plan as the id of its snapshot, the positions at which its replay stops, and its warning.
func outcome(c Catalogue, t Target) string {
	plan, err := Choose(c, t)
	switch {
	case err != nil:
		return "refused: " + err.Error()
	case plan.Point.Kind == WAL:
		return fmt.Sprintf("%s %d-%d %s", plan.Point.ID, plan.Stop.After, plan.Stop.Until, plan.Warning())
	}
	return plan.Point.ID + " " + plan.Warning()
}

func TestNewestTakesWhateverHasTheLastWrites(t *testing.T) {
	wal := span("base", 1, 100, -600, -300, 0)
	for name, c := range map[string]struct {
		points []Point
		want   string
	}{
		"an older dump":             {[]Point{wal, dump("d", 2, -60, -30)}, "^base 120-120 $"},
		"an order during the dump":  {[]Point{wal, dump("d", 2, -5, 25)}, "^base 120-120 $"},
		"a dump of an hour":         {[]Point{wal, dump("d", 2, -5, 3600)}, "^base 120-120 $"},
		"a gap during the dump":     {[]Point{wal.with(gapped), dump("d", 2, -5, 25)}, "^base .*lost: a piece"},
		"a gap before the dump":     {[]Point{wal.with(gapped), dump("d", 2, 5, 25)}, "^d .*lost: a piece"},
		"an idle server":            {[]Point{wal, dump("d", 2, 50, 3600)}, "^d $"},
		"a WAL that has stalled":    {[]Point{wal, dump("d", 2, 600, 630)}, "^d .*lost: the stored WAL ends"},
		"a stopped server's files":  {[]Point{wal, files("f", Files, 2, 3600)}, "^f $"},
		"an older undated dump":     {[]Point{wal, dump("d", 2, 0, -30).with(undated)}, "^base 120-120 $"},
		"an undated dump just then": {[]Point{wal, dump("d", 2, 0, 25).with(undated)}, "^base .*snapshot d .*may have"},
		"a later undated dump":      {[]Point{wal, dump("d", 2, 0, 130).with(undated)}, "^d .*lost"},
		"a dump in doubt":           {[]Point{wal, dump("d", 2, 50, 55).with(doubted)}, "^base 120-120 $"},
		"that and a stalled WAL": {
			[]Point{wal, dump("d", 2, 600, 630).with(doubted)}, "^refused: it has shrunk.*-wal-78",
		},
		"no dump at all":         {[]Point{wal}, "^base 120-120 $"},
		"a dump from the future": {[]Point{wal, dump("d", 0, 9000, 9001)}, "^base 120-120 $"},
		"a damaged base":         {[]Point{wal, span("new", 2, 110, -300, 0).with(doubted)}, "^base 120-120 $"},
		"a damaged only base":    {[]Point{wal.with(doubted), dump("d", 2, -60, -30)}, "^d .*lost: it has shrunk"},
		"an interim snapshot":    {[]Point{files("f", Files, 1, 0), files("i", Interim, 2, -99)}, "^i $"},
		"nothing":                {nil, "^refused: .*no complete snapshot"},
	} {
		require.Regexp(t, c.want, outcome(recovered(c.points...), Newest()), name)
	}
}

func TestPlanListsItsFallbacksAndTheDumpWithTheUnloggedRows(t *testing.T) {
	c := recovered(span("old", 1, 100, -600, -300, 0), span("new", 2, 110, -300, 0), dump("d", 3, -60, -30))
	plan, err := Choose(c, Newest())
	require.NoError(t, err)
	require.Equal(t, []string{"new", "old", "d", "d"},
		[]string{plan.Point.ID, plan.Fallbacks[0].Point.ID, plan.Fallbacks[1].Point.ID, plan.Unlogged.ID})
	require.EqualValues(t, 3, plan.Descent.Number, "the WAL has the writes of the dump")
	require.Equal(t, at(0), plan.Descent.Branched)

	require.Regexp(t, "^d .*lost: a piece", outcome(c.Cutting("wal", 110, 120, errGap), Newest()))
	require.Regexp(t, "^new 120-120 $", outcome(c.Cutting("wal", 100, 110, errGap), Newest()))
	require.Regexp(t, "^d $", outcome(c, LastBackup()))
}

func TestLossAfterARestoreBringsBackTheRestoredData(t *testing.T) {
	c := recovered(span("base", 1, 100, -600, -300, 0), dump("early", 2, -400, -390), dump("late", 3, -60, -30))
	for source, want := range map[string]string{
		"early": "^early .*lost: nothing was backed up", Moment{at(-300), "wal", 110}.ID(): "^base 110-110 .*lost",
		"gone": "^refused",
	} {
		c.Switches = []Switch{{numbered(4), at(10), source, "wal", 0}}
		require.Regexp(t, want, outcome(c, Newest()), source)
	}

	continued := span("base", 4, 115, 10, 20).with(func(p *Point) { p.Span.Stream = "child" })
	withChild := c
	withChild.Points = append([]Point{continued}, c.Points...)
	require.Regexp(t, "^base 125-125 $", outcome(withChild, Newest()))
	require.Regexp(t, "^base 100-120 $", outcome(withChild, At(at(-100))), "a discarded moment can be named")

	c.Points[0] = span("base", 1, 100, -600, -300, 0, 60)
	require.Regexp(t, "^base 130-130 $", outcome(c, Newest()), "the restore was reverted")

	c.Switches = []Switch{{numbered(4), at(10), "early", "wal", 130}}
	require.Regexp(t, "^early ", outcome(c, Newest()), "the clock was set back before the restore")
	c.Switches = []Switch{{numbered(4), at(100), "early", "wal", 120}}
	require.Regexp(t, "^base 130-130 $", outcome(c, Newest()), "it was set back before the restore was reverted")
}

func TestTimeBetweenALossAndItsRestoreTakesTheEndOfTheWAL(t *testing.T) {
	c := recovered(span("base", 1, 100, -600, -300, 0))
	require.Regexp(t, "^refused: the stored WAL ends", outcome(c, At(at(20))), "the server may still have commits")

	c.Switches = []Switch{{Origin: numbered(4), Time: at(90), Source: Moment{at(0), "wal", 118}.ID()}}
	require.Regexp(t, "^base 110-120 .*the server was lost", outcome(c, At(at(20))))
	require.Regexp(t, "^refused", outcome(c, At(at(91))))

	c.Switches[0].Source = Moment{at(-300), "wal", 110}.ID()
	require.Regexp(t, "^refused", outcome(c, At(at(20))), "that restore has not taken the end")
}

func TestRecoveryStopsIfProductionHasWrittenSinceARehearsal(t *testing.T) {
	rehearsal := Origin{Fleet: "ours", Generation: 2, History: 7, Number: 1, After: Places{numbered(2).Place()}}
	rehearsal.Branched = at(0)
	ofRehearsal := dump("test", 0, 100, 110).with(func(p *Point) { p.Origin = rehearsal })
	for name, c := range map[string]struct {
		later Point
		want  string
	}{
		"nothing":             {span("base", 1, 100, -600, 0), "^test "},
		"a commit":            {span("base", 1, 100, -600, 0, 5), "^refused: .*more than one.*test .*-wal-78"},
		"a base backup":       {span("new", 3, 200, 500), "^refused: .*more than one.*test .*-wal-c8"},
		"an interim snapshot": {files("i", Interim, 3, 500), "^refused: .*more than one.*test .* i "},
	} {
		for _, recorded := range []Origin{rehearsal, {}} { // An environment's restore, and that of the fleet itself.
			catalogue := Catalogue{Points: []Point{dump("d", 2, -60, -30), ofRehearsal, c.later}}
			catalogue.Own = Expectation{Recorded: recorded, Restored: true}
			require.Regexp(t, c.want, outcome(catalogue, Newest()), name)
		}
	}
}

func TestTimeIsFoundByTheOrderOfTheWAL(t *testing.T) {
	skipped, repeated := span("base", 1, 100, 0, 4, 3604, 12, 18, 30), span("base", 1, 100, 0, 60, 120, 70, 130)
	for name, c := range map[string]struct {
		points []Point
		second int
		want   string
	}{
		"an ordinary time":             {[]Point{span("base", 1, 100, 0, 10, 20, 30)}, 15, "^base 100-120 $"},
		"while the server was stopped": {[]Point{span("base", 1, 100, 0, 10, 9000)}, 500, "^base 100-120 $"},
		"after the clock came back":    {[]Point{skipped}, 15, "^base 120-140 $"},
		"before it jumped":             {[]Point{skipped}, 1, "^base 100-110 $"},
		"while it was ahead":           {[]Point{skipped}, 8, "^refused: .*ambiguous.*-wal-6e .* or .*-wal-78 "},
		"a time that it showed twice":  {[]Point{repeated}, 90, "^refused: .*ambiguous.*-wal-6e .* or .*-wal-82 "},
		"one that it showed once":      {[]Point{repeated}, 125, "^base 120-140 $"},
		"a base from the future": {
			[]Point{span("old", 1, 100, 0, 10, 3600, 20, 30), span("new", 2, 120, 3600)}, 25, "^old 120-140 $",
		},
		"the newer of two bases": {
			[]Point{span("old", 1, 100, 0, 10, 20, 30), span("new", 2, 110, 10, 20, 30)}, 15, "^new 110-120 $",
		},
		"before the first base": {
			[]Point{repeated, dump("d", 2, 5, 6)}, -1, "^refused: no base.*nearest snapshots are d ",
		},
		"after a gap": {
			[]Point{repeated.with(gapped)}, 200, "^refused: a piece is missing; these moments",
		},
		"files": {
			[]Point{files("f", Files, 1, 0), files("i", Interim, 2, 60), files("j", Interim, 3, 120)}, 90, "^i $",
		},
		"only dumps": {[]Point{dump("d", 1, 0, 1)}, 90, "^refused: .*nearest snapshots are d "},
	} {
		require.Regexp(t, c.want, outcome(recovered(c.points...), At(at(c.second))), name)
	}
}

func TestUndoWithoutARestorePointTakesTheMomentOfTheMigration(t *testing.T) {
	c := recovered(dump("d", 2, -60, -30), dump("during", 3, -5, 5))
	require.Equal(t, "d ", outcome(c, BeforeMigration(at(0))))

	c.Switches = []Switch{{Time: at(-20), Source: "other"}}
	require.Regexp(t, "^refused", outcome(c, BeforeMigration(at(0))), "that dump has discarded data")

	c.Points = append(c.Points, span("base", 1, 100, -15, -10, 10))
	plan, err := Choose(c, BeforeMigration(at(0)))
	require.NoError(t, err)
	require.Equal(t, Moment{Time: at(-1)}.ID(), plan.ID())
}
