// This file sends large input and output of `env exec` in bulk transfers. Data that a transfer fails to move is sent with the ordinary requests.

package servicecmd

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// worthTransfer is the minimum number of bytes for which a bulk transfer is tried.
	worthTransfer = 16 << 10
	// transferPause is how long no transfer is tried after one has failed.
	transferPause = 5 * time.Second
	// confirmEvery is the maximum duration of one bulk transfer of a command's output. The host drops output after a minute without an
	// acknowledgement, and the client acknowledges only when it starts a transfer. So even a slow client must start new transfers regularly.
	confirmEvery = 10 * time.Second
)

// transfers pauses the bulk data transfers of `env exec` for a while after one has failed. The
// command's input and its output each have their own value.
type transfers struct{ notBefore time.Time }

// try attempts a bulk transfer by calling `move`, and reports whether any data was transferred. If the call
// fails, or takes over half a second without transferring anything, try skips further attempts for transferPause.
func (t *transfers) try(move func() (moved bool, err error)) (moved bool) {
	began := time.Now()
	if began.Before(t.notBefore) {
		return false
	}
	moved, err := move()
	if err != nil || !moved && time.Since(began) > time.Second/2 {
		t.notBefore = time.Now().Add(transferPause)
	}
	return moved
}

// transferOutput copies the command's output with bulk transfers until the backlog is small. It returns
// the position at which to continue reading. The only errors that it returns are from writing the output.
func (s session) transferOutput(ctx context.Context, t *transfers, after int64) (_ int64, unwritten error) {
	for more := true; more && unwritten == nil; {
		more = t.try(func() (_ bool, err error) {
			size := 0
			after, err = s.api.ReadCommandOutput(ctx, s.Environment, s.ID, after, untilConfirmationIsDue(func(chunk model.Chunk) error {
				size, unwritten = size+len(chunk.Data), s.write(chunk)
				return unwritten
			}))
			// This is not a failure. The next request acknowledges the output written so far, and fetches the rest again.
			if errors.Is(err, errConfirmationDue) {
				err = nil
			}
			return size >= worthTransfer, err
		})
	}
	return after, unwritten
}

var errConfirmationDue = errors.New("the output received so far must be acknowledged first")

// untilConfirmationIsDue wraps a callback that writes chunks. Once confirmEvery has passed, the
// wrapper returns errConfirmationDue instead of writing.
func untilConfirmationIsDue(write func(model.Chunk) error) func(model.Chunk) error {
	began := time.Now()
	return func(chunk model.Chunk) error {
		if time.Since(began) >= confirmEvery {
			return errConfirmationDue
		}
		return write(chunk)
	}
}

// readAhead reads standard input while earlier input is being sent.
type readAhead struct {
	mu      sync.Mutex
	changed *sync.Cond
	data    []byte
	err     error
}

func newReadAhead(in io.Reader) *readAhead {
	r := &readAhead{}
	r.changed = sync.NewCond(&r.mu)
	go func() { // This goroutine may run until the process exits, because a read of standard input cannot be interrupted.
		for piece := make([]byte, 4*model.MaxCommandData); r.err == nil; {
			n, err := in.Read(piece)
			r.mu.Lock()
			for len(r.data)+n > model.MaxTransfer {
				r.changed.Wait()
			}
			r.data, r.err = append(r.data, piece[:n]...), err
			r.changed.Broadcast()
			r.mu.Unlock()
		}
	}()
	return r
}

// take waits for input, and returns all buffered bytes together with any read error that came after them.
func (r *readAhead) take() ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.data) == 0 && r.err == nil {
		r.changed.Wait()
	}
	data := r.data
	r.data = make([]byte, 0, len(data)) // Allocate a new buffer, because a failed request may still be reading the earlier one.
	r.changed.Broadcast()
	return data, r.err
}

// inputSender sends a command's input in order.
type inputSender struct {
	session
	transfers transfers
	offset    int64
	portion   int // the size of one transfer, which adapts to the connection's speed
}

func (s session) sendInput(ctx context.Context, in io.Reader, leave func(error)) {
	input, sender := newReadAhead(in), inputSender{session: s, portion: model.MaxCommandData}
	var data []byte
	var err, ended error
	for err == nil && ended == nil {
		data, ended = input.take()
		err = sender.sendAll(ctx, data)
	}
	if err == nil {
		err = ended
		if errors.Is(ended, io.EOF) {
			err = s.send(ctx, model.CommandInput{Offset: sender.offset, Close: true})
		}
	}
	if err != nil {
		leave(err)
	}
}

func (s *inputSender) sendAll(ctx context.Context, data []byte) error {
	for len(data) > 0 {
		n := s.transfer(ctx, data[:min(len(data), s.portion)])
		if n == 0 {
			n = min(len(data), model.MaxCommandData)
			if err := s.send(ctx, model.CommandInput{Offset: s.offset, Data: data[:n]}); err != nil {
				return err
			}
		}
		s.offset, data = s.offset+int64(n), data[n:]
	}
	return nil
}

// transfer sends input in a bulk transfer, and returns how many bytes the remote command has accepted.
func (s *inputSender) transfer(ctx context.Context, data []byte) (n int) {
	if len(data) < worthTransfer {
		return 0
	}
	s.muchInput.Store(true)
	s.transfers.try(func() (bool, error) {
		began := time.Now()
		progress, err := s.api.WriteCommandInput(ctx, s.Environment, s.ID, s.offset, data)
		if n = int(min(max(0, progress.Offset-s.offset), int64(len(data)))); n == len(data) && time.Since(began) < time.Second {
			s.portion = min(2*s.portion, model.MaxTransfer)
		} else {
			s.portion = max(s.portion/2, model.MaxCommandData)
		}
		return n > 0, err
	})
	return n
}
