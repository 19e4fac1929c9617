// This file downloads the pieces of a plan, and passes them as segments to replay.sh, which explains the format.

package pglog

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Plan has the pieces that restore a moment.
type Plan struct {
	Base Base

	stop    restorepoint.Stop
	shelf   shelf // of the base
	label   object
	parts   []part
	lineage lineage
	// branches has the shelf of each object of the lineage.
	branches []shelf
}

// part is the beginning of a piece, up to a position.
type part struct {
	shelf shelf
	object
	until Position
}

// Replay describes what a replay contains.
type Replay struct {
	// LastCommit is zero if nothing was committed between the start of the base and the target.
	LastCommit time.Time
	// End is the position at which the replay stops.
	End Position
	// Notes has the texts that [Server.Mark] has written between the start of the base and the last commit.
	Notes []string

	leftovers []leftover
}

// Damage is the error for a log that cannot be read to its target. It wraps [ErrDamaged].
type Damage struct {
	error
	// From and To enclose the damage. They are zero if the base cannot be restored.
	From, To Position
}

func (d Damage) Unwrap() error { return d.error }

// These limit the pieces that are downloaded ahead: their number, and the bytes of the log in them.
const readAhead, readAheadBytes = 32, 8 * maxPiece

// unpack writes the base's label and the log's segments. The log ends right after the target's last commit, and not
// before the next one, because DROP DATABASE deletes its files ahead of its commit.
func (p Plan) unpack(ctx context.Context, r Replayer, out *bufio.Writer) (Replay, error) {
	label, err := p.shelf.get(ctx, r.History.Key, labels, p.label)
	if errors.Is(err, ErrDamaged) {
		return Replay{}, Damage{error: err}
	} else if err != nil {
		return Replay{}, err
	}
	u := unpacker{Plan: p, history: r.History, out: out, released: p.label.start}
	u.segments = assembler{size: r.History.SegmentSize, start: p.label.start, use: u.finishSegment}
	u.scanner.visit, u.replay.End, u.isShared = u.visit, p.label.end, r.Server.Shared
	u.send("backup_label", label)
	if err = u.sendHistory(ctx); err == nil {
		err = u.order("start")
	}
	if err == nil {
		err = p.download(ctx, r.History.Key, u.add)
	}
	if err == nil {
		err = u.segments.flush()
	}
	if errors.Is(err, ErrDamaged) {
		return Replay{}, u.locate(err)
	} else if err != nil {
		return Replay{}, err
	}
	if used := u.replay.End - u.released; used > 0 {
		name := u.nameOf(u.released)
		err = u.order("cut %s %d %d\nrelease %[1]s", name, uint64(used), uint64(r.History.SegmentSize))
	}
	return u.replay, err
}

// download passes the plan's pieces to `add` in their order. Their content is valid only during that call.
func (p Plan) download(ctx context.Context, key string, add func(part, []byte) error) error {
	type result struct {
		content []byte
		err     error
	}
	ctx, cancel := context.WithCancel(ctx)
	var requests tasks.Children
	defer requests.Wait()
	defer cancel()
	room := semaphore.NewWeighted(readAheadBytes)
	weightOf := func(o part) int64 { return min(max(o.size(), readAheadBytes/readAhead), readAheadBytes) }
	var pending []chan result
	var buffers sync.Pool // of *[]byte; fresh memory costs as much time as the decompression
	waiting := p.parts
	for _, piece := range p.parts {
		for ; len(waiting) > 0 && room.TryAcquire(weightOf(waiting[0])); waiting = waiting[1:] {
			next, done := waiting[0], make(chan result, 1)
			pending = append(pending, done)
			requests.Go(func() {
				r := result{err: errors.New("the download has failed")}
				defer func() { done <- r }()
				var buffer []byte
				if used, ok := buffers.Get().(*[]byte); ok {
					buffer = *used
				}
				r.content, r.err = next.shelf.getInto(ctx, key, pieces, next.object, buffer)
			})
		}
		r := <-pending[0]
		pending = pending[1:]
		if r.err != nil {
			return r.err
		}
		if err := add(piece, r.content); err != nil {
			return err
		}
		buffers.Put(&r.content)
		room.Release(weightOf(piece))
	}
	return nil
}

// assembler joins consecutive pieces into segments.
type assembler struct {
	size, start Position // of segment
	segment     []byte
	use         func(start Position, segment []byte) error
}

func (a *assembler) add(piece part, content []byte) error {
	content = content[a.start+Position(len(a.segment))-piece.start : piece.until-piece.start]
	for len(content) > 0 {
		n := min(len(content), int(a.size)-len(a.segment))
		if a.segment, content = append(a.segment, content[:n]...), content[n:]; len(a.segment) < int(a.size) {
			break
		}
		if err := a.flush(); err != nil {
			return err
		}
	}
	return nil
}

// flush passes on the present segment, even if it is incomplete.
func (a *assembler) flush() error {
	start, segment := a.start, a.segment
	if len(segment) == 0 {
		return nil
	}
	a.start, a.segment = start+a.size, segment[:0]
	return a.use(start, segment)
}

// unpacker passes on the segments of a plan, and finds the last commit of the target. It holds back each segment
// until it knows that the replay needs all of it.
type unpacker struct {
	Plan
	history  History
	isShared bool
	out      *bufio.Writer // keeps its first error
	scanner  scanner

	segments assembler
	added    int      // the number of parts
	released Position // the start of the first segment that is held back

	replay      Replay
	lastCommit  Position // the start of its record
	hasPrepared bool     // whether a transaction has been prepared
	// notes and folders are those that follow the last commit. The folders are those of new tablespaces.
	notes, folders []string
	needed         []string // the folders that precede it, until they are sent
	passed         bool     // whether a commit after the target was seen
}

// order writes a line, and returns the first error of any write so far.
func (u *unpacker) order(format string, args ...any) error {
	_, _ = fmt.Fprintf(u.out, format+"\n", args...)
	return u.out.Flush()
}

// hold writes a file that the server does not see yet. The next order reports an error.
func (u *unpacker) hold(name string, content []byte) {
	block := min(len(content), 1<<20) // The size of a segment is a multiple of that.
	_, _ = fmt.Fprintf(u.out, "file %s %d %d\n", name, block, len(content)/max(1, block))
	_, _ = u.out.Write(content)
}

// send is like hold for a file that the server sees at once.
func (u *unpacker) send(name string, content []byte) {
	u.hold(name, content)
	_ = u.order("release %s", name)
}

// sendHistory writes the file that leads PostgreSQL to the newest timeline.
func (u *unpacker) sendHistory(ctx context.Context) error {
	newest := u.lineage.at(everything)
	if newest.timeline == firstTimeline {
		return nil
	}
	content, err := u.branches[slices.Index(u.lineage, newest)].get(ctx, u.history.Key, branches, newest)
	if err == nil {
		u.send(fmt.Sprintf("%08X.history", newest.timeline), content)
	}
	return err
}

// nameOf returns the name of the segment that begins at a position.
func (u *unpacker) nameOf(start Position) string {
	return u.history.segmentName(u.lineage.at(start+u.history.SegmentSize-1).timeline, start)
}

// locate returns the damage of the part that was to be added next.
func (u *unpacker) locate(err error) Damage {
	if u.added == len(u.parts) {
		return Damage{error: err}
	}
	next := u.parts[u.added]
	return Damage{err, next.start, next.until}
}

func (u *unpacker) add(piece part, content []byte) error {
	if piece.timeline > u.lineage.at(piece.start).timeline {
		return fmt.Errorf("%w: the start of the timeline %d is missing", ErrDamaged, piece.timeline)
	}
	if err := u.segments.add(piece, content); err != nil {
		return err
	}
	u.added++
	return nil
}

func (u *unpacker) finishSegment(start Position, segment []byte) error {
	if u.passed {
		return nil
	}
	if err := u.scanner.scan(start, segment); err != nil {
		u.added = len(u.parts) // No single piece is to blame.
		return err
	}
	u.hold(u.nameOf(start), append(segment, make([]byte, int(u.history.SegmentSize)-len(segment))...))
	return u.release(start + u.history.SegmentSize)
}

// release lets the server read the segments that end before the last commit does, and have been sent.
func (u *unpacker) release(sent Position) error {
	for _, folder := range u.needed {
		if u.isShared || strings.Contains(folder, "\n") {
			return Unreplayable{fmt.Errorf("the WAL creates a tablespace in %q, which a replay cannot have", folder)}
		}
		_ = u.order("folder %s", folder)
	}
	u.needed = nil
	size := u.history.SegmentSize
	for ; u.released+size <= min(u.replay.End, sent); u.released += size {
		// The server reads these records again: those of the base backup, the last one, and prepared transactions.
		if next := u.released; next > u.label.end+2*size && next-size <= u.lastCommit && !u.hasPrepared {
			_ = u.order("drop %s %s", u.nameOf(next), u.nameOf(next-2*size))
		}
		_ = u.order("release %s", u.nameOf(u.released))
	}
	return u.out.Flush()
}

func (u *unpacker) visit(r record) {
	if folder := r.tablespace(); folder != "" && r.end <= u.label.end {
		u.needed = append(u.needed, folder)
	} else if folder != "" {
		u.folders = append(u.folders, folder)
	}
	u.hasPrepared = u.hasPrepared || r.isPrepare()
	if note := r.note(); note != "" {
		u.notes = append(u.notes, note)
	}
	at, isCommit := r.commit()
	if !isCommit || u.passed {
		return
	}
	isLater := r.end > Position(u.stop.Until) || r.end > Position(u.stop.After) && at.After(u.stop.Moment.Time)
	if isLater && r.start >= u.label.end {
		u.passed = true
		return
	}
	u.lastCommit, u.replay.LastCommit, u.replay.End = r.start, at, max(r.end, u.label.end)
	u.needed, u.folders = append(u.needed, u.folders...), nil
	u.replay.Notes, u.notes = append(u.replay.Notes, u.notes...), nil
}
