// This file stores the journal of a service's files in place of a server's WAL. Its positions count the bytes of its
// rounds, which this package does not read. It has the same pieces, labels, catalogue and expiry, and one timeline.
//
// A history lasts as long as its recorder, because only that knows what the pieces have.

package pglog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// roundEvery is how often a recorder is asked for changes, and so the precision of a moment.
	roundEvery = time.Second
	// flushLimit is how long a journal that has been stopped goes on, to store its last changes.
	flushLimit = 5 * time.Second
	// leastGap is the time without a complete round from which the status shows a gap.
	leastGap = 15 * time.Second
	// smallJournal is like SmallLog. A base backup of SQLite stores far more than the journal does in the meantime.
	smallJournal = 1 << 30
	// MaxDelays limits Batch.Delays.
	MaxDelays = 3
)

// Feed starts a recorder, calls `use` with the function that gives it an order, and then stops it.
type Feed func(ctx context.Context, use func(next func(Order) (Batch, error)) error) error

// OrderKind says what a recorder does besides making a round.
type OrderKind int

// These are the kinds of orders.
const (
	Continue  OrderKind = iota
	Flush               // store every change so far, however recently its file was stored
	BeginBase           // a base backup is about to copy the files
	EndBase             // it has done so; store again what it may have missed
)

// Order asks a recorder for a batch.
type Order struct {
	Kind   OrderKind
	Budget int    // about how many bytes of files the batch may have
	Note   string // a replay returns it
}

// Batch is a recorder's answer.
type Batch struct {
	Rounds []byte
	// Skipped is how many of those bytes a replay onto the new base leaves out, after an EndBase.
	Skipped int
	// The journal had all changes up to Since, and now has them up to Complete, except for those of the Delays.
	Since, Complete time.Time
	Delays          []Delay
	Problem         string // why Complete may lag
	HasMore         bool   // the budget was too small
	// IsOwing is true while the last Flush or EndBase is not done. Unstored then names a database that it has given up.
	IsOwing  bool
	Unstored string
}

// Delay is a file whose changes are not stored within MaxLoss.
type Delay struct {
	Path       string
	IsDatabase bool
	Every      time.Duration // 0 for a large file that is on its way, or one that has failed
	Problem    string        // why it has failed for a long time
}

// journalLabel is the content of a label. It is a stored format.
type journalLabel struct {
	From uint64 `json:"from"` // where a replay onto the base begins
}

// request is an order for which somebody waits.
type request struct {
	Order
	done chan struct{}
	// These are set by then: where its rounds begin and end, and when they ended.
	from, end Position
	at        time.Time
	unstored  string
}

// journalStream is the one run of a receiver with a feed.
type journalStream struct {
	stream
	next     func(Order) (Batch, error)
	waiting  *request
	budget   int
	hasMore  bool
	uploaded [24]struct{ hour, bytes int64 }
}

// runJournal always returns [ErrBroken].
func (r *Receiver) runJournal(stop context.Context) error {
	if stop.Err() != nil || r.Feed == nil || !r.History.IsJournal {
		return fmt.Errorf("%w, because the service has changed", ErrBroken)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(stop))
	defer cancel()
	stopped := make(chan time.Time, 1)
	defer context.AfterFunc(stop, func() {
		stopped <- time.Now()
		time.AfterFunc(flushLimit, cancel)
	})()
	err := r.Feed(ctx, func(next func(Order) (Batch, error)) error {
		j := journalStream{next: next, budget: leastPiece}
		j.stream = stream{Receiver: r, tail: &tail{timeline: firstTimeline}, limit: new(pieceLimit(firstPiece))}
		return j.run(ctx, stopped)
	})
	return fmt.Errorf("%w, because its recorder has stopped: %w", ErrBroken, err)
}

func (j *journalStream) run(ctx context.Context, stopped <-chan time.Time) error {
	ticker := time.NewTicker(roundEvery)
	defer ticker.Stop()
	for {
		var order Order
		var requests <-chan *request
		if j.waiting == nil {
			requests = j.requests
		}
		if j.hasMore {
			ticker.Reset(time.Nanosecond)
		} else if j.waiting != nil {
			ticker.Reset(roundEvery / 10)
		}
		select {
		case <-ticker.C:
		case j.waiting = <-requests:
			order = j.waiting.Order
		case at := <-stopped:
			return j.flush(ctx, at)
		}
		ticker.Reset(roundEvery)
		if err := j.step(ctx, order, time.Time{}); err != nil {
			return err
		}
	}
}

// flush stores the last changes. Its pieces are not dated after the stop, because a restore may follow at once.
func (j *journalStream) flush(ctx context.Context, stoppedAt time.Time) (err error) {
	j.waiting = &request{done: make(chan struct{})}
	for order := (Order{Kind: Flush}); j.waiting != nil && err == nil; order = (Order{}) {
		err = j.step(ctx, order, stoppedAt)
	}
	return errors.Join(errStopped, err)
}

// step gets a batch, and stores it if that is due.
func (j *journalStream) step(ctx context.Context, order Order, latest time.Time) error {
	order.Budget = j.budget
	late := time.AfterFunc(MaxLoss-pieceEvery, func() { j.fallBehind("the search for changes takes long") })
	batch, err := j.next(order)
	if late.Stop(); err != nil {
		return err
	}
	if w := j.waiting; order.Kind != Continue {
		w.from = j.received() + Position(batch.Skipped)
	}
	if !latest.IsZero() && batch.Complete.After(latest) {
		batch.Complete = latest
	}
	if len(batch.Rounds) > 0 && !batch.Since.IsZero() && batch.Complete.Sub(batch.Since) >= leastGap {
		j.FoundGap(restorepoint.Gap{
			History: j.History.ID, From: batch.Since.UTC(), Until: batch.Complete.UTC(), IsDamage: true,
			Cause: "the changes of that time were stored only afterwards",
		})
	}
	if time.Since(batch.Complete) >= MaxLoss {
		j.fallBehind(batch.Problem)
	}
	j.hasMore = batch.HasMore
	isDone := j.waiting != nil && !batch.IsOwing
	if err := j.add(ctx, batch, isDone); err != nil {
		return err
	}
	j.update(func(status *Status) { status.Delays, status.DayBytes = batch.Delays, j.dayBytes() })
	if w := j.waiting; isDone {
		j.waiting, w.end, w.at, w.unstored = nil, j.tail.end, batch.Complete, batch.Unstored
		close(w.done)
	}
	return nil
}

func (j *journalStream) fallBehind(problem string) {
	j.update(func(status *Status) { status.Current, status.Problem = false, cmp.Or(problem, status.Problem) })
}

// add appends a batch, and stores the pieces that are due. It fits the next budget to about a second of the uplink, so
// that a large file does not hold up the small ones.
func (j *journalStream) add(ctx context.Context, batch Batch, isUrgent bool) error {
	began, rest := time.Now(), batch.Rounds
	for {
		size := min(len(rest), max(0, int(*j.limit)-len(j.unstored)))
		if j.unstored, rest = append(j.unstored, rest[:size]...), rest[size:]; len(rest) == 0 {
			break
		}
		if err := j.storeAtLast(ctx); err != nil {
			return err
		}
	}
	j.completeAt = batch.Complete
	isDue := time.Since(j.storedAt) >= markEvery || !j.Status().Current && time.Since(j.storedAt) >= pieceEvery ||
		len(j.unstored) > 0 && (isUrgent || batch.HasMore || time.Since(j.pieceAt) >= pieceEvery-roundEvery/2)
	if !isDue {
		return nil
	}
	err := j.storeAtLast(ctx)
	if took := time.Since(began); took > 2*roundEvery {
		j.budget = max(j.budget/2, leastPiece)
	} else if took < roundEvery/2 && batch.HasMore {
		j.budget = min(2*j.budget, maxPiece)
	}
	return err
}

// storeAtLast repeats the upload of a piece until it succeeds. The volumes are the only spool meanwhile.
func (j *journalStream) storeAtLast(ctx context.Context) (err error) {
	for pause := (backoff.Pause{First: 50 * time.Millisecond, Limit: 2 * time.Second}); ; {
		var store Store
		if store, err = j.Open(ctx, err); err == nil {
			j.shelf = shelf{store: countedStore{store, j}, history: j.History.ID}
			before := j.storedAt
			if err = j.store(ctx, func() {}); j.storedAt != before { // It is stored, even if that took too long.
				return nil
			}
		}
		j.fallBehind(err.Error())
		if pause.Sleep(ctx) != nil {
			return err
		}
	}
}

// countedStore counts the bytes of each hour.
type countedStore struct {
	Store
	journal *journalStream
}

func (s countedStore) Put(ctx context.Context, name string, content []byte) error {
	err := s.Store.Put(ctx, name, content)
	hour := time.Now().Unix() / 3600
	count := &s.journal.uploaded[hour%24]
	if count.hour != hour {
		count.hour, count.bytes = hour, 0
	}
	if err == nil {
		count.bytes += int64(len(content))
	}
	return err
}

func (j *journalStream) dayBytes() (sum int64) {
	for _, count := range j.uploaded {
		if time.Now().Unix()/3600-count.hour < 24 {
			sum += count.bytes
		}
	}
	return sum
}

// ask gives an order to the recorder of a journal, and returns once the store has its rounds.
func (j *Shipment) ask(ctx context.Context, o Order) (*request, error) {
	r := &request{Order: o, done: make(chan struct{})}
	for requests := j.receiver.requests; ; requests = nil {
		select {
		case requests <- r:
		case <-r.done:
			return r, nil
		case <-j.ctx.Done():
			return nil, context.Cause(j.ctx)
		case <-ctx.Done():
			return nil, errors.New(cmp.Or(j.Status().Problem, "the journal is behind"))
		}
	}
}

// Mark returns a position that the store has, after every commit or change so far. A replay returns the note.
func (j *Shipment) Mark(ctx context.Context, note string) (Position, error) {
	if !j.History().IsJournal {
		position, err := j.Server().Mark(ctx, note)
		if err == nil {
			err = j.Await(ctx, position)
		}
		return position, err
	}
	r, err := j.ask(ctx, Order{Kind: Flush, Note: note})
	if err != nil {
		return 0, err
	}
	if r.unstored != "" {
		return r.end, errors.New("the journal lacks the last commits of " + r.unstored)
	}
	return r.end, nil
}

// TakeJournalBase is like [Server.TakeBase]. The copies of the SQLite databases must exist until it returns.
func (j *Shipment) TakeJournalBase(ctx context.Context, store Store, copyFiles func(Files) error) (Position, error) {
	beginning, cancel := context.WithTimeout(ctx, CatchUpLimit)
	defer cancel()
	begun, err := j.ask(beginning, Order{Kind: BeginBase})
	if err == nil {
		err = copyFiles(Files{Start: begun.end})
	}
	if err != nil {
		return 0, err
	}
	ended, err := j.ask(ctx, Order{Kind: EndBase})
	if err != nil {
		return 0, err
	}
	label, _ := json.Marshal(journalLabel{uint64(ended.from)}) // Marshal cannot fail for a number.
	base := object{start: begun.end, end: ended.end, time: ended.at, timeline: firstTimeline}
	return base.end, shelf{store: store, history: j.history}.put(ctx, j.History().Key, labels, base, label)
}

// ReadJournal calls `play` with the rounds of a journal's plan, the position of their first byte, and where to stop.
func (p Plan) ReadJournal(
	ctx context.Context, h History, play func(rounds io.Reader, from uint64, stop restorepoint.Stop) error,
) error {
	var label journalLabel
	text, err := p.shelf.get(ctx, h.Key, labels, p.label)
	if errors.Is(err, ErrDamaged) || err == nil && json.Unmarshal(text, &label) != nil {
		return Damage{error: fmt.Errorf("%w: the label of the base backup cannot be read", ErrDamaged)}
	} else if err != nil {
		return err
	}
	reached := Position(label.From)
	for len(p.parts) > 0 && p.parts[0].until <= reached {
		p.parts = p.parts[1:]
	}
	rounds, out := io.Pipe()
	downloaded := tasks.Async(func() error {
		defer out.Close()
		added := 0
		err := p.download(ctx, h.Key, func(piece part, content []byte) error {
			_, err := out.Write(content[reached-piece.start : piece.until-piece.start])
			added, reached = added+1, piece.until
			return err
		})
		if errors.Is(err, ErrDamaged) {
			err = Damage{err, p.parts[added].start, p.parts[added].until}
		}
		return err
	})
	err = play(rounds, label.From, p.stop)
	_ = rounds.Close()
	if failure := <-downloaded; failure != nil && !errors.Is(failure, io.ErrClosedPipe) {
		return failure
	}
	return err
}
