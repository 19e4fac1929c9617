// This file starts a worker process, sends it requests with deadlines, and kills it.

package wasmhost

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
)

const (
	// niceness lowers a worker's priority below the daemon's. With a higher value, compiling would get too little CPU time on a busy machine.
	niceness = 5
	// cancelGrace is how long a cancelled call may keep running. Letting a short call finish is cheaper
	// than killing the worker process and starting a new one.
	cancelGrace = 100 * time.Millisecond
	// A worker that is starved of CPU is killed after stallFactor*deadline + stallMargin. With the default
	// deadline and the largest payload, that is just under the API's one-minute timeout.
	stallFactor = 7
	stallMargin = 5 * time.Second
)

var errWorkerExited = errors.New("its process ended")

// worker is a child process that runs modules. It is used by one goroutine at a time. It has no
// goroutine of its own, so an idle worker does not stop synctest's virtual clock.
type worker struct {
	cmd     *exec.Cmd
	pipes   *pipes
	enc     *gob.Encoder
	dec     *gob.Decoder
	holds   map[moduleKey]stage
	unload  []moduleKey // the modules to unload with the next request
	used    time.Time
	stopped bool
}

func startWorker() (*worker, error) {
	childReads, requests, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer childReads.Close()
	replies, childWrites, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, requests.Close())
	}
	defer childWrites.Close()
	cmd := &exec.Cmd{
		Args: []string{"forgeyard", childmode.WorkerArgument}, Env: append(os.Environ(), childmode.WorkerVariable+"=1"),
		ExtraFiles: []*os.File{childReads, childWrites}, Stderr: os.Stderr,
	}
	if err := startSelf(cmd); err != nil {
		return nil, errors.Join(err, requests.Close(), replies.Close())
	}
	p := &pipes{requests: requests, replies: replies, pid: cmd.Process.Pid}
	return &worker{cmd: cmd, pipes: p, enc: gob.NewEncoder(p), dec: gob.NewDecoder(p), holds: map[moduleKey]stage{}}, nil
}

// stop kills the process and waits for it. It ignores errors, which only mean that the process had exited or was
// killed.
func (w *worker) stop() {
	w.stopped = true
	_ = errors.Join(w.cmd.Process.Kill(), w.pipes.requests.Close(), w.pipes.replies.Close())
	_ = w.cmd.Wait()
}

// roundTrip sends one request. If no reply comes, the worker is stopped.
func (w *worker) roundTrip(ctx context.Context, q request, deadline time.Duration) (r reply, err error) {
	if err := ctx.Err(); err != nil {
		return r, err
	}
	finished, killed := make(chan struct{}), make(chan bool, 1)
	unwatch := context.AfterFunc(ctx, func() {
		select {
		case <-finished:
			killed <- false
		case <-time.After(cancelGrace):
			killed <- w.cmd.Process.Kill() == nil
		}
	})
	q.Unload, w.unload = w.unload, nil
	if err = w.pipes.begin(deadline); err == nil {
		err = w.enc.Encode(q)
	}
	if err == nil {
		err = w.dec.Decode(&r)
	}
	close(finished)
	if cancelled := !unwatch() && <-killed; cancelled || err != nil {
		w.stop()
		switch {
		case cancelled:
			return reply{}, ctx.Err()
		case errors.Is(err, os.ErrDeadlineExceeded):
			return reply{}, fmt.Errorf("it ran past its deadline of %s", deadline)
		}
		return reply{}, fmt.Errorf("%w: %s", errWorkerExited, w.cmd.ProcessState)
	}
	w.holds[q.Key] = r.Stage
	if r.Failure != "" {
		return r, errors.New(r.Failure)
	}
	return r, nil
}

// pipes carries requests to a worker process and replies from it, and enforces the current request's deadline. The deadline counts the worker's
// CPU time instead of elapsed time. The worker has a low priority, so on a busy machine a correct module would otherwise time out, which denies
// the request.
type pipes struct {
	requests, replies *os.File
	pid               int

	deadline time.Duration
	before   time.Duration // the worker's CPU time when the request began
	// granted is the waiting time that has counted towards the request's timeout so far. Time in which the daemon was paused does not count.
	granted time.Duration
}

func (p *pipes) begin(deadline time.Duration) error {
	p.deadline, p.granted = deadline, 0
	p.before, _ = processorTime(p.pid)
	return p.grant(deadline)
}

func (p *pipes) grant(wait time.Duration) error {
	p.granted += wait
	until := time.Now().Add(wait)
	return errors.Join(p.requests.SetWriteDeadline(until), p.replies.SetReadDeadline(until))
}

// extended tries to extend the deadline after a wall-clock timeout, and reports whether it did. It
// does so only while the worker process has not used up its CPU time.
func (p *pipes) extended(err error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}
	now, known := processorTime(p.pid)
	left := p.deadline - (now - p.before)
	return known && left > 0 && p.granted < stallFactor*p.deadline+stallMargin && p.grant(max(left, 10*time.Millisecond)) == nil
}

func (p *pipes) Read(b []byte) (int, error) {
	for {
		if n, err := p.replies.Read(b); !p.extended(err) {
			return n, err
		}
	}
}

func (p *pipes) Write(b []byte) (written int, err error) {
	for {
		n, err := p.requests.Write(b[written:])
		written += n
		if !p.extended(err) {
			return written, err
		}
	}
}
