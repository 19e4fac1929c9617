// This file monitors the leader's appends and its UDP port. If the leader seems dead, it asks the other voters whether they agree, and starts an election.

package early

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/echo"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Engine is the part of a Raft node that a Watch uses. Package raftnode implements it.
type Engine interface {
	Standing() Standing
	// Ask asks another voter whether it also believes that the leader has died. An error counts as no answer.
	Ask(ctx context.Context, voter fsm.NodeID) (Testimony, error)
	// Campaign starts an election at once. It does nothing if the term or the leader differs from s, or if
	// a Raft append has arrived since s was read.
	Campaign(ctx context.Context, s Standing) error
}

// Outside holds the network functions that a Watch uses to check whether the leader is alive.
type Outside struct {
	Dial    echo.Dial
	Resolve func(fsm.NodeID) (addr string, known bool)
	// Lifeline opens a TCP connection to the leader's port. The connection closes when the leader dies, which
	// alerts this node. If Lifeline is nil, this node suspects a failure only when the leader's appends stop.
	Lifeline echo.DialLifeline
}

// These are the intervals and timeouts with which Watch probes the leader. At one probe a second, the latest reply stays
// younger than EchoAge even if one reply is lost. Probes are more frequent only while the leader is suspected to be dead.
const (
	idlePause  = 500 * time.Millisecond // idlePause is the polling interval while there is no leader, or while the TCP connection to the leader is open.
	echoEvery  = time.Second
	echoAgain  = 200 * time.Millisecond // the delay before repeating an unanswered probe
	echoWait   = 30 * time.Millisecond
	doubtPause = 15 * time.Millisecond
	// hurryPause is the pause between checks for a dead leader just after its TCP connection has closed.
	// After [Silence], the longer doubtPause applies again.
	hurryPause = 2 * time.Millisecond
	askWait    = 40 * time.Millisecond // the timeout for asking the other voters whether the leader has died
	orderWait  = 10 * time.Millisecond // the timeout for the Raft node to accept the request to start an election
	orderTries = 3
)

// Watch monitors the current Raft leader, to detect its death before the election timeout. Its Run method may be called only once.
type Watch struct {
	self   fsm.NodeID
	engine Engine
	out    Outside
	log    *slog.Logger
	now    func() time.Time

	mu    sync.Mutex
	sight Sight
	rest  Rested
	held  fsm.IncarnationID // the leader's incarnation if a TCP connection to it is open, and otherwise zero
	wake  chan struct{}     // signalled when the TCP connection to the leader has closed

	// These fields are used only by Run's goroutine.
	socket *echo.Socket
	at     target
	asked  time.Time     // when the last probe was sent
	pause  time.Duration // the interval between probes while the leader is still sending appends
	doubt  doubt

	roundTrip time.Duration // the round-trip time of the last answered probe
	release   func()        // closes the TCP connection to the current leader; nil if there is none
}

// doubt records the latest check of whether the leader is alive. Such a check is made when the leader
// stops sending Raft appends. The zero value means that the leader is not suspected.
type doubt struct {
	of      Case
	finding Finding
}

// target identifies the leader to which the probe socket is connected.
type target struct {
	node fsm.NodeID
	addr string
}

// New returns a Watch, which monitors the leader on behalf of one node.
func New(self fsm.NodeID, engine Engine, out Outside, log *slog.Logger, now func() time.Time) *Watch {
	return &Watch{self: self, engine: engine, out: out, log: log, now: now, wake: make(chan struct{}, 1)}
}

// Run monitors the Raft leader until ctx is done.
func (w *Watch) Run(ctx context.Context) {
	defer w.switchTarget(target{})
	for {
		pause := time.NewTimer(w.check(ctx))
		select {
		case <-ctx.Done():
			pause.Stop()
			return
		case <-w.wake:
			pause.Stop()
		case <-pause.C:
		}
	}
}

// check checks once whether the Raft leader is alive, and returns the delay until the next check.
func (w *Watch) check(ctx context.Context) time.Duration {
	s := w.engine.Standing()
	w.conclude(s)
	if f := assess(w.self, s, Sight{}, Rested{}, w.now()); f == NotFollowing || f == NoVote || !w.connectToLeader(s.Leader) {
		return tasks.Aligned(idlePause)
	}
	now := w.now()
	quiet := now.Sub(s.Appended)
	switch held, closed := w.lifeline(s); {
	case !closed.IsZero() && now.Sub(closed) <= Silence:
		return w.hurry(ctx, s, closed)
	case held && quiet <= Silence:
		if now.Sub(w.asked) > w.pause-idlePause/2 {
			w.probePort(echoWait)
		}
		return tasks.Aligned(idlePause)
	case quiet <= Silence:
		due := w.pause - now.Sub(w.asked)
		if from := s.Appended.Add(AskAfter); !w.asked.After(from) {
			due = min(due, from.Sub(now)+time.Millisecond)
		}
		if due > 0 {
			return min(due, Silence-quiet+time.Millisecond)
		}
	}
	w.probePort(echoWait)
	if quiet > Silence {
		w.doubt = doubt{s.about(), w.judge(ctx)}
		return doubtPause
	}
	return time.Millisecond
}

// conclude stops suspecting the leader once it sends AppendEntries again or has been replaced. If the leader was replaced
// and this node started no early election, conclude logs the reason. That tells an operator why the failover was slow.
func (w *Watch) conclude(s Standing) {
	was := w.doubt
	switch {
	case was == doubt{} || s.Leader.IsZero():
		return
	case s.about() != was.of && was.finding != Campaign:
		w.log.Info("an unresponsive leader was replaced without an early election by this node", "leader", was.of.Leader, "term", was.of.Term,
			"successor", s.Leader, "finding", was.finding)
	case s.about() == was.of && w.now().Sub(s.Appended) > Silence:
		return
	}
	w.doubt = doubt{}
}

// connectToLeader connects the socket to the leader, and reports whether that succeeded.
func (w *Watch) connectToLeader(leader fsm.NodeID) bool {
	addr, known := w.out.Resolve(leader)
	if !known {
		return false
	}
	if to := (target{leader, addr}); w.socket == nil || to != w.at {
		w.switchTarget(to)
	}
	return w.socket != nil
}

// switchTarget starts probing a different node, on a new socket. It discards the earlier probe results, which apply only to the old socket.
func (w *Watch) switchTarget(to target) {
	if w.socket != nil {
		_ = w.socket.Close()
	}
	if w.release != nil {
		w.release()
	}
	w.socket, w.at, w.asked, w.release = nil, to, time.Time{}, nil
	w.mu.Lock()
	w.sight = Sight{}
	w.mu.Unlock()
	if to.addr == "" {
		return
	}
	conn, err := w.out.Dial(to.addr)
	if err != nil {
		w.log.Debug("the leader's port cannot be probed", "leader", to.node, "address", to.addr, "error", err)
		return
	}
	w.socket = echo.NewSocket(conn, w.now)
	if w.out.Lifeline != nil {
		w.release = w.holdLifeline(to)
	}
}

// probePort probes the port once and records the result.
func (w *Watch) probePort(wait time.Duration) {
	reply, err := w.socket.Ask(wait)
	w.asked = reply.Sent
	if err != nil {
		w.switchTarget(target{})
		return
	}
	w.pause = echoEvery
	w.mu.Lock()
	defer w.mu.Unlock()
	switch reply.Outcome {
	case echo.Silent:
		w.pause = echoAgain
	case echo.Echoed:
		if w.sight.Closed.Before(reply.Sent) {
			w.sight = Sight{}
		}
		w.sight.Echoed, w.sight.EchoOf, w.sight.Refused = reply.Sent, reply.Incarnation, time.Time{}
		w.roundTrip = w.now().Sub(reply.Sent)
	case echo.Refused:
		w.sight.Refused = reply.Sent
	}
}

// judge starts an election if a majority of the voters, including this node, believes
// that the leader has died. It returns the result of that check.
func (w *Watch) judge(ctx context.Context) Finding {
	s := w.engine.Standing()
	if f, _ := w.finding(s); f != Gone {
		return f
	}
	votes := w.ask(ctx, s)
	// Reread the state, which may have changed while the votes were collected.
	s = w.engine.Standing()
	w.mu.Lock()
	found := decide(w.self, s, w.sight, votes, w.rest, w.now())
	if found == Campaign {
		w.rest.Campaigned = w.now()
	}
	w.mu.Unlock()
	if found != Campaign {
		return found
	}
	w.log.Info("campaigning early: the leader's process is gone", "leader", s.Leader, "incarnation", s.Incarnation, "term", s.Term,
		"silent", w.now().Sub(s.Appended).Round(time.Millisecond))
	if err := w.requestCampaign(ctx, s); err != nil {
		w.log.Info("the early election was not started", "error", err)
	}
	return found
}

// requestCampaign asks the Raft node to start an election. It retries, because the request can time out (orderWait) on a busy machine. The node checks each
// time that the leader is still missing.
func (w *Watch) requestCampaign(ctx context.Context, s Standing) (err error) {
	for range orderTries {
		try, cancel := context.WithTimeout(ctx, orderWait)
		err = w.engine.Campaign(try, s)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			break
		}
	}
	return err
}

// finding reports whether the leader appears to be dead, using only this node's observations.
// Declaring a leader dead starts a cooldown (Rest), during which no later leader is declared dead.
func (w *Watch) finding(s Standing) (Finding, Position) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.now()
	f := assess(w.self, s, w.sight, w.rest, now)
	if f == Gone && w.rest.Case != s.about() {
		w.rest.Case, w.rest.Testified = s.about(), now
	}
	return f, s.Position
}

// Testify tells another voter whether this node also believes that the leader has died.
func (w *Watch) Testify() Testimony {
	s := w.engine.Standing()
	f, position := w.finding(s)
	return Testimony{Case: s.about(), Gone: f == Gone, Position: position}
}

// ask asks the other voters whether they also believe that the leader has died.
func (w *Watch) ask(ctx context.Context, s Standing) map[fsm.NodeID]Testimony {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	votes := map[fsm.NodeID]Testimony{}
	for _, v := range s.Voters {
		if v == w.self || v == s.Leader {
			continue
		}
		wg.Go(func() {
			t, err := w.engine.Ask(ctx, v)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			votes[v] = t
		})
	}
	wg.Wait()
	return votes
}
