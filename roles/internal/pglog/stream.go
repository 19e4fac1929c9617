// This file implements one connection of a receiver: it reads the log, stores it in pieces, and confirms them.
//
// The connection uses no slot, and reports no position as flushed. So PostgreSQL never takes it for a synchronous
// standby, and the session of a machine that has died does not keep its successor out.

package pglog

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	// pieceEvery is the least time between two pieces of a busy server. The rest of MaxLoss is left for the upload.
	pieceEvery = 3 * time.Second
	// markEvery is how often an empty piece states that an idle server's log is still complete.
	markEvery = time.Minute
	// gatherTime is the pause in which the messages of a busy server collect, which saves a wake-up for each commit.
	gatherTime = 25 * time.Millisecond
	// pingEvery is how often a silent server is asked for its time. After silenceLimit the connection is given up.
	pingEvery, silenceLimit = 5 * time.Second, 20 * time.Second
	// requestLimit limits a request to the store.
	requestLimit = 2 * time.Minute
	// overlap is how many bytes of the stored log are compared with the server's before a stream continues it.
	overlap = 64 << 10
	// undefinedFile is PostgreSQL's code for a part of the log that it has deleted.
	undefinedFile = "58P01"
)

var (
	errClosed       = errors.New("the server has shut down")
	errNextTimeline = errors.New("the timeline has ended")
)

// tail is the end of the stored log. Its zero value is unknown.
type tail struct {
	end      Position
	timeline int32
	bytes    []byte // the last ones, at most overlap
}

// instant says that the server had flushed its log up to a position, and no further, at a time of its own clock.
type instant struct {
	end  Position
	time time.Time
}

// stream is one attempt of a receiver.
type stream struct {
	*Receiver
	server Server
	tail   *tail
	slot   *slotKeeper
	limit  *pieceLimit
	shelf  shelf
	conn   *pgconn.PgConn
	until  Position // where the timeline ends, or everything
	kept   Position // the slot's position, once the last release has taken effect

	lastFailure error // of the attempt before this one

	expected []byte // the stored bytes that the server has yet to repeat
	unstored []byte // the bytes that follow the tail

	flushed    Position  // the highest position that the server is known to have
	next       instant   // an instant that lies beyond the received bytes, or zero
	completeAt time.Time // the time of the last instant that does not
	hurried    bool      // the server waits for a confirmation

	storedAt, pieceAt, heardAt, pingedAt time.Time // by our own clock; pieceAt leaves out the empty pieces
}

// run always returns an error.
func (s *stream) run(ctx context.Context) (err error) {
	if s.server, err = s.Server.primary(ctx); err != nil {
		return err
	}
	slot, err := s.server.inspect(ctx, s.History)
	if err != nil {
		return err
	}
	s.update(func(status *Status) { status.Closed = false })
	if err := s.connect(ctx, slot); err != nil {
		return err
	}
	hangUp := func() { _ = s.conn.Conn().Close() } // The next read reports it.
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	for s.heardAt = time.Now(); ; {
		if err := s.receive(); err != nil {
			return err
		}
		if s.received() == s.until && len(s.unstored) == 0 {
			return errNextTimeline
		}
		if s.isDue() {
			if err := s.store(ctx, hangUp); err != nil {
				return err
			}
			s.hurried = true
		}
		if err := s.confirm(); err != nil {
			return err
		}
	}
}

// connect starts the stream a little before the end of the stored log.
func (s *stream) connect(attempt context.Context, slot slotState) (err error) {
	ctx, cancel := context.WithTimeout(attempt, requestLimit)
	defer cancel()
	store, err := s.Open(ctx, s.lastFailure)
	if err != nil {
		return err
	}
	s.shelf, s.flushed, s.kept = shelf{store: store, history: s.History.ID}, slot.flushed, slot.kept
	if s.conn, err = s.server.replicate(ctx); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = s.conn.Conn().Close() // The first error is the cause.
		}
	}()
	branch, err := s.follow(ctx, slot.timeline)
	if err != nil && ctx.Err() != nil && s.isBucketSilent(attempt) {
		return errSilentBucket
	}
	if err != nil {
		return err
	}
	if slot.flushed < s.tail.end {
		return errDiverged
	}
	oldest := s.History.segmentOf(max(min(slot.kept, s.tail.end), branch.start))
	repeated := min(Position(len(s.tail.bytes)), s.tail.end-oldest)
	s.expected = s.tail.bytes[Position(len(s.tail.bytes))-repeated:]
	start := fmt.Sprintf("START_REPLICATION PHYSICAL %s TIMELINE %d", s.tail.end-repeated, s.tail.timeline)
	s.conn.Frontend().SendQuery(&pgproto3.Query{String: start})
	return s.conn.Frontend().Flush()
}

var errDiverged = fmt.Errorf("%w, because the server's log does not continue the stored one", ErrBroken)

// findTail reads the end of the stored log. That is usually after the slot, unless the slot has been created again.
func (s *stream) findTail(ctx context.Context, valid lineage) (tail, error) {
	view := shelf{s.shelf.store, s.shelf.history, valid}
	for back := Position(0); ; back = max(2*back, s.History.SegmentSize) {
		from := s.kept - min(back, s.kept)
		found, err := view.list(ctx, pieces, from, nil)
		if err != nil {
			return tail{}, err
		}
		if found = slices.DeleteFunc(found, func(o object) bool { return o.size() == 0 }); len(found) > 0 {
			return s.readTail(ctx, found[len(found)-1])
		}
		if from <= s.History.Start {
			return tail{end: s.History.Start}, nil
		}
	}
}

func (s *stream) readTail(ctx context.Context, last object) (tail, error) {
	content, err := s.shelf.get(ctx, s.History.Key, pieces, last)
	if errors.Is(err, ErrDamaged) {
		return tail{}, fmt.Errorf("%w, because %w", ErrBroken, err)
	}
	if err != nil {
		return tail{}, err
	}
	return tail{last.end, last.timeline, lastBytes(content)}, nil
}

func lastBytes(content []byte) []byte { return bytes.Clone(content[max(0, len(content)-overlap):]) }

// received returns the position of the next byte that the server sends.
func (s *stream) received() Position {
	return s.tail.end - Position(len(s.expected)) + Position(len(s.unstored))
}

// receive waits briefly for a message of the server, and handles it.
func (s *stream) receive() error {
	patience := time.Second
	if len(s.unstored) > 0 || s.storedAt.IsZero() {
		patience = gatherTime
	}
	isCaughtUp := s.conn.Frontend().ReadBufferLen() == 0 && s.received() >= s.flushed
	if isCaughtUp && len(s.unstored) > 0 {
		time.Sleep(gatherTime)
	}
	if err := s.conn.Conn().SetReadDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	message, err := s.conn.ReceiveMessage(context.Background())
	if pgconn.Timeout(err) && time.Since(s.heardAt) < silenceLimit {
		return nil
	}
	if err != nil {
		return fmt.Errorf("the server's stream has ended: %w", err)
	}
	s.heardAt = time.Now()
	switch m := message.(type) {
	case *pgproto3.CopyData:
		return s.handle(m.Data)
	case *pgproto3.ErrorResponse:
		if m.Code == undefinedFile {
			return fmt.Errorf("%w, because the server no longer has what the bucket lacks", ErrBroken)
		}
		return pgconn.ErrorResponseToPgError(m)
	case *pgproto3.CommandComplete: // The server sends it only after we have confirmed its last checkpoint.
		s.update(func(status *Status) { status.Closed = len(s.unstored) == 0 })
		return errClosed
	}
	return nil
}

func (s *stream) handle(message []byte) error {
	if len(message) > 0 && message[0] == pglogrepl.PrimaryKeepaliveMessageByteID {
		m, err := pglogrepl.ParsePrimaryKeepaliveMessage(message[1:])
		s.hurried = s.hurried || m.ReplyRequested
		s.learn(m.ServerWALEnd, m.ServerTime)
		return err
	}
	m, err := pglogrepl.ParseXLogData(message[min(1, len(message)):])
	if err != nil {
		return err
	}
	if m.WALStart != s.received() {
		return fmt.Errorf("the server has sent the position %s in place of %s", m.WALStart, s.received())
	}
	repeated := min(len(s.expected), len(m.WALData))
	if !bytes.Equal(s.expected[:repeated], m.WALData[:repeated]) {
		return errDiverged
	}
	s.expected = s.expected[repeated:]
	s.unstored = append(s.unstored, m.WALData[repeated:]...)
	s.learn(m.ServerWALEnd, m.ServerTime)
	return nil
}

// learn takes note of what a message says about the server's progress. It waits for one instant at a time, so that
// completeAt advances even if the stream never catches up.
func (s *stream) learn(end Position, at time.Time) {
	if s.until != everything { // The server then names the end of that timeline, and not of its log.
		return
	}
	s.flushed = max(s.flushed, end)
	if s.next.time.IsZero() || s.flushed <= s.received() {
		s.next = instant{s.flushed, at}
	}
	if s.next.end <= s.received() {
		s.completeAt, s.next = s.next.time, instant{}
	}
}

// isDue reports whether a piece must be stored now.
func (s *stream) isDue() bool {
	switch {
	case len(s.expected) > 0:
		return false
	case len(s.unstored) == 0:
		return !s.completeAt.IsZero() && time.Since(s.storedAt) >= markEvery
	case len(s.unstored) >= int(*s.limit), s.received() == s.until, s.isAwaited(s.tail.end, s.received()):
		return true
	}
	// Bytes that the server has announced arrive at once, and belong into the same piece.
	return s.hurried || s.next.time.IsZero() && time.Since(s.pieceAt) >= pieceEvery
}

// release lets the server delete the WAL segments that the store has.
func (s *stream) release() {
	if s.slot != nil && s.History.segmentOf(s.tail.end) > s.kept {
		s.slot.offer(release{s.server, s.tail.end})
		s.kept = s.tail.end
	}
}

// confirm tells the server what the store has, if it waits for that or has been silent.
func (s *stream) confirm() error {
	isSilent := time.Since(s.heardAt) >= pingEvery || s.completeAt.IsZero()
	pings := isSilent && time.Since(s.pingedAt) >= pingEvery
	if !s.hurried && !pings {
		return nil
	}
	if pings {
		s.pingedAt = time.Now()
	}
	s.hurried = false
	return s.conn.Frontend().SendUnbufferedEncodedCopyData(statusUpdate(s.tail.end-Position(len(s.expected)), pings))
}

// statusUpdate encodes a message that reports a position as written, and none as flushed. pglogrepl cannot do that.
func statusUpdate(written Position, wantsReply bool) []byte {
	const length, flags = 34, 33
	body := make([]byte, length)
	body[0] = pglogrepl.StandbyStatusUpdateByteID
	binary.BigEndian.PutUint64(body[1:], uint64(written))
	if wantsReply {
		body[flags] = 1
	}
	message, _ := (&pgproto3.CopyData{Data: body}).Encode(nil) // It fails only for a gigabyte.
	return message
}
