// This file turns a restored base into a data directory that replays the log up to a target when its server starts.

package pglog

import (
	"archive/tar"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

//go:embed unpack.sh
var unpackScript string

// ExitOtherVersion is the exit status of [UnpackCommand] if the server beside it cannot read the base.
const ExitOtherVersion = 76

// UnpackCommand returns a command that reads the output of [Plan.Unpack], and adds it to a base's data directory.
// It must run as root or as the directory's owner.
func UnpackCommand(directory string) []string {
	return []string{"/bin/sh", "-ec", unpackScript, "unpack", directory}
}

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

// Unpack writes a tar file with the base's label, the log's segments, and the settings that stop the replay. That
// stops right after the target's last commit, and not before the next one, because DROP DATABASE deletes its files
// ahead of its commit. PostgreSQL refuses to start unless it has reached that commit.
func (p Plan) Unpack(ctx context.Context, h History, out io.Writer) (Replay, error) {
	label, err := p.shelf.get(ctx, h.Key, labels, p.label)
	if errors.Is(err, ErrDamaged) {
		return Replay{}, Damage{error: err}
	} else if err != nil {
		return Replay{}, err
	}
	u := unpacker{Plan: p, history: h, archive: tar.NewWriter(out), start: p.label.start}
	u.scanner.visit, u.replay.End = u.visit, p.label.end
	if err := u.write("backup_label", label); err != nil {
		return Replay{}, err
	}
	timeline, err := u.writeHistory(ctx)
	if err == nil {
		err = p.download(ctx, h.Key, u.add)
	}
	if err == nil {
		err = u.finishSegment()
	}
	if errors.Is(err, ErrDamaged) {
		return Replay{}, u.locate(err)
	} else if err != nil {
		return Replay{}, err
	}
	target := "recovery_target = 'immediate'\n"
	if u.lastCommit >= p.label.end {
		target = fmt.Sprintf("recovery_target_lsn = '%s'\n", u.lastCommit)
	}
	target += fmt.Sprintf("recovery_target_timeline = '%d'\n", timeline)
	return u.replay, errors.Join(u.write("target", []byte(target)), u.archive.Close())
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

// unpacker assembles the pieces into segments, and finds the last commit of the target.
type unpacker struct {
	Plan
	history History
	archive *tar.Writer
	scanner scanner

	start   Position // of segment
	segment []byte
	added   int // the number of parts

	replay     Replay
	lastCommit Position // the start of its record
	notes      []string // those that follow it
	passed     bool     // whether a commit after the target was seen
}

func (u *unpacker) write(name string, content []byte) error {
	header := &tar.Header{Name: name, Mode: 0o600, Size: int64(len(content)), ModTime: epoch}
	if err := u.archive.WriteHeader(header); err != nil {
		return err
	}
	_, err := u.archive.Write(content)
	return err
}

// writeHistory writes the file that leads PostgreSQL to the newest timeline, and returns that.
func (u *unpacker) writeHistory(ctx context.Context) (timeline int32, err error) {
	newest := u.lineage.at(everything)
	if newest.timeline == firstTimeline {
		return firstTimeline, nil
	}
	content, err := u.branches[slices.Index(u.lineage, newest)].get(ctx, u.history.Key, branches, newest)
	if err != nil {
		return 0, err
	}
	return newest.timeline, u.write(fmt.Sprintf("%08X.history", newest.timeline), content)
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
	content = content[u.start+Position(len(u.segment))-piece.start : piece.until-piece.start]
	for len(content) > 0 {
		n := min(len(content), int(u.history.SegmentSize)-len(u.segment))
		u.segment, content = append(u.segment, content[:n]...), content[n:]
		if len(u.segment) < int(u.history.SegmentSize) {
			break
		}
		if err := u.finishSegment(); err != nil {
			return err
		}
	}
	u.added++
	return nil
}

func (u *unpacker) finishSegment() error {
	if len(u.segment) == 0 {
		return nil
	}
	if !u.passed {
		if err := u.scanner.scan(u.start, u.segment); err != nil {
			u.added = len(u.parts) // No single piece is to blame.
			return err
		}
		padded := append(u.segment, make([]byte, int(u.history.SegmentSize)-len(u.segment))...)
		last := u.lineage.at(u.start + u.history.SegmentSize - 1)
		if err := u.write(u.history.segmentName(last.timeline, u.start), padded); err != nil {
			return err
		}
	}
	u.start, u.segment = u.start+u.history.SegmentSize, u.segment[:0]
	return nil
}

func (u *unpacker) visit(r record) {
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
	u.replay.Notes, u.notes = append(u.replay.Notes, u.notes...), nil
}
