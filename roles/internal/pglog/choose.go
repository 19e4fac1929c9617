// This file finds the base and the pieces that restore a moment, and says which moments can be restored.

package pglog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

// commitTime is how much later than its own time a commit may reach the log.
const commitTime = 2 * time.Second

// Base is a copy of a server's files that the caller has stored. It can be restored only if it has a label too.
type Base struct {
	ID      string // the caller's name for the copy
	History string
	Start   Position // see Files.Start
}

// Target is what a replay must reach: a position in a history, or else a time, or else the end of the log.
type Target struct {
	Time     time.Time
	History  string
	Position Position
}

func (t Target) isEnd() bool { return t.History == "" && t.Time.IsZero() }

// Span is a period of which any moment can be restored.
type Span struct {
	History string    `json:"history"`
	From    time.Time `json:"from"`
	To      time.Time `json:"to"`
}

func (s Span) String() string { return formatTime(s.From) + " to " + formatTime(s.To) }

func formatTime(t time.Time) string { return t.UTC().Format(time.DateTime + " UTC") }

// chain is a contiguous part of a log.
type chain struct {
	pieces []object // each ends after the one before it
	end    Position
	time   time.Time // everything that was acknowledged by then is in it
	// resumes is the first piece after a gap. It is zero if the log ends with the chain.
	resumes object
}

// chainOf links pieces from a position on, until the first gap.
func chainOf(all []object, from Position) chain {
	c := chain{end: from}
	byStart := func(a, b object) int { return cmp.Or(cmp.Compare(a.start, b.start), cmp.Compare(a.end, b.end)) }
	for _, p := range slices.SortedStableFunc(slices.Values(all), byStart) {
		if p.start > c.end {
			c.resumes = p
			break
		}
		if p.end > c.end {
			c.pieces, c.end = append(c.pieces, p), p.end
		}
		c.time = latest(c.time, p.completeAt())
	}
	return c
}

func (c chain) hasGap() bool { return c.resumes.start != 0 }

func (c chain) describeGap() string {
	return fmt.Sprintf("the bucket lacks the log from %s to %s, which follows %s", c.end, c.resumes.start,
		formatTime(c.time))
}

// Plan says how a target is restored.
type Plan struct {
	Base Base
	// Target is the one that was asked for. For the end of the log, it has the position and the time of that end.
	Target Target
	// Gap describes a gap at which the end of the log had to be taken, or is "".
	Gap string

	shelf shelf
	label object
	chain chain
}

// Bytes returns the size of the log that the plan replays.
func (p Plan) Bytes() int64 { return int64(p.chain.end - p.label.start) }

// Unreachable is the error for a target that the stored log does not have.
type Unreachable struct {
	Cause string
	Spans []Span // what can be restored instead
}

func (u Unreachable) Error() string {
	if len(u.Spans) == 0 {
		return u.Cause + ", and no moment can be restored"
	}
	var spans []string
	for _, s := range u.Spans[max(0, len(u.Spans)-4):] {
		spans = append(spans, s.String())
	}
	return u.Cause + "; these moments can be restored: " + strings.Join(spans, ", and ")
}

// catalog lists the timelines and the labels of each history once.
type catalog struct {
	store   Store
	shelves map[string]shelf
	labels  map[string][]object
}

// labelOf returns the label of a base, and false if that was never finished or is void.
func (c *catalog) labelOf(ctx context.Context, b Base) (label object, found bool, err error) {
	all, listed := c.labels[b.History]
	if !listed {
		if c.shelves[b.History], err = openShelf(ctx, c.store, b.History); err != nil {
			return label, false, err
		}
		if all, err = c.shelves[b.History].list(ctx, labels, 0, nil); err != nil {
			return label, false, err
		}
		c.labels[b.History] = all
	}
	i := slices.IndexFunc(all, func(o object) bool { return o.start == b.Start })
	if i < 0 {
		return label, false, nil
	}
	return all[i], true, nil
}

func newCatalog(store Store) *catalog {
	return &catalog{store, map[string]shelf{}, map[string][]object{}}
}

// Choose plans the restore of a target from the first base that precedes it. The bases must be ordered from new to
// old. If the target is so recent that a receiver is about to store it, Choose waits for that. It returns an
// [Unreachable] if the log does not have the target.
func Choose(ctx context.Context, store Store, bases []Base, t Target) (Plan, error) {
	c, cause := newCatalog(store), "no base precedes that moment"
	if t.isEnd() {
		cause = "no base is complete"
	}
	var skipped string
	for _, b := range bases {
		label, found, err := c.labelOf(ctx, b)
		if err != nil {
			return Plan{}, err
		}
		if !found || !t.follows(b, label) {
			continue
		}
		p := Plan{Base: b, Target: t, Gap: skipped, shelf: c.shelves[b.History], label: label}
		if err := p.link(ctx); err != nil {
			return Plan{}, err
		}
		if p.reachesTarget() {
			return p.completed(), nil
		}
		if cause = "the stored log ends at " + formatTime(latest(p.chain.time, label.time)); p.chain.hasGap() {
			cause = p.chain.describeGap()
		}
		if !t.isEnd() { // An older base would need the same pieces.
			break
		}
		skipped = cmp.Or(skipped, "the newest base lacks its log")
	}
	spans, err := c.survey(ctx, bases)
	if err != nil {
		return Plan{}, err
	}
	return Plan{}, Unreachable{cause, spans}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// follows reports whether a base was consistent before the target.
func (t Target) follows(b Base, label object) bool {
	if t.History != "" {
		return b.History == t.History && label.end <= t.Position
	}
	return t.isEnd() || !label.time.After(t.Time)
}

// link lists the pieces between the base and the target.
func (p *Plan) link(ctx context.Context) error {
	for {
		covered := false
		found, err := p.shelf.list(ctx, pieces, p.label.start, func(o object) bool {
			stop := covered
			covered = o.end >= p.label.end && p.Target.isCoveredBy(o)
			return stop
		})
		if err != nil {
			return err
		}
		p.chain = chainOf(found, p.label.start)
		isLive := time.Since(p.chain.time) < markEvery+silenceLimit
		if p.reachesTarget() || p.chain.hasGap() || !isLive || p.Target.History != "" || p.Target.isEnd() {
			return nil
		}
		if p.Target.Time.After(time.Now().Add(MaxLoss)) {
			return nil
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
		if p.shelf, err = openShelf(ctx, p.shelf.store, p.shelf.history); err != nil {
			return err
		}
	}
}

// isCoveredBy reports whether no piece after this one is needed.
func (t Target) isCoveredBy(piece object) bool {
	if t.History != "" {
		return piece.end >= t.Position
	}
	return !t.isEnd() && piece.completeAt().After(t.Time.Add(commitTime))
}

func (p Plan) reachesTarget() bool {
	if p.Target.History != "" {
		return p.chain.end >= p.Target.Position
	}
	return p.chain.end >= p.label.end && !latest(p.chain.time, p.label.time).Before(p.Target.Time)
}

// completed returns the plan with the end of the log as its target, if it has no other.
func (p Plan) completed() Plan {
	if !p.Target.isEnd() {
		return p
	}
	p.Target = Target{Time: latest(p.chain.time, p.label.time), History: p.Base.History, Position: p.chain.end}
	if p.chain.hasGap() {
		p.Gap = p.chain.describeGap()
	}
	return p
}

// Survey returns the periods that can be restored from some bases, from old to new.
func Survey(ctx context.Context, store Store, bases []Base) ([]Span, error) {
	return newCatalog(store).survey(ctx, bases)
}

func (c *catalog) survey(ctx context.Context, bases []Base) (spans []Span, err error) {
	logs := map[string][]object{}
	for _, b := range slices.Backward(bases) {
		label, found, err := c.labelOf(ctx, b)
		if _, listed := logs[b.History]; found && !listed {
			logs[b.History], err = c.shelves[b.History].list(ctx, pieces, label.start, nil)
		}
		if err != nil {
			return nil, err
		}
		isCovered := func(s Span) bool { return s.History == b.History && !s.To.Before(label.time) }
		if !found || slices.ContainsFunc(spans, isCovered) {
			continue
		}
		if log := chainOf(logs[b.History], label.start); log.end >= label.end {
			spans = append(spans, Span{b.History, label.time, latest(log.time, label.time)})
		}
	}
	return spans, nil
}
