// Package link connects a host's keeper to a daemon. It stores nothing, so it can be killed or upgraded at any time.
package link

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/redial"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport"
)

// Config is what a link needs. Only Resolve may be left out.
type Config struct {
	Endpoint   *transport.Endpoint // with the host's certificate
	Daemons    []string            // their addresses for agents
	Resolve    redial.Resolver
	DialKeeper func(context.Context) (net.Conn, error)
	Build      string
	Logger     *slog.Logger
}

const (
	requestTimeout = 5 * time.Second
	keeperRetry    = 100 * time.Millisecond

	// Stream priorities: downloads never delay orders and reports.
	linkPriority, downloadPriority = 1, 5
)

// Run keeps the keeper connected to some daemon until ctx ends.
func Run(ctx context.Context, cfg Config) {
	redial.Keep(ctx, cfg.Daemons, cfg.Resolve, cfg.Logger, func(ctx context.Context, address string) (bool, error) {
		s := &session{Config: cfg, address: address, orders: map[string]json.RawMessage{}}
		return s.run(ctx)
	})
}

// session is the time with one daemon. Its fields belong to the goroutine of run.
type session struct {
	Config
	address string
	daemon  *transport.Stream
	tasks   sync.WaitGroup

	// The last order of each environment, for a keeper that starts later.
	orders   map[string]json.RawMessage
	complete bool

	keeper      *local.Conn
	fromKeeper  chan local.FromKeeper // closed when keeper breaks
	keeperError *string               // as last told to the daemon
}

func (s *session) open(ctx context.Context, priority int8, opening wire.Opening) (*transport.Stream, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stream, _, err := s.Endpoint.OpenStreamAddr(ctx, s.address, transport.FamilyHost)
	if err != nil {
		return nil, nil, err
	}
	stream.SetPriority(priority)
	var answer []byte
	if err = write(ctx, stream, opening); err == nil {
		answer, err = stream.ReadFrame(ctx)
	}
	if err != nil {
		stream.Close()
		return nil, nil, err
	}
	return stream, answer, nil
}

func write[T any](ctx context.Context, stream *transport.Stream, v T) error {
	frame, err := json.Marshal(v)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return stream.WriteFrame(ctx, frame)
}

func (s *session) run(ctx context.Context) (served bool, err error) {
	var first []byte
	if s.daemon, first, err = s.open(ctx, linkPriority, wire.Opening{Link: &wire.Hello{Build: s.Build}}); err != nil {
		return false, err
	}
	s.Logger.Info("linked to a daemon", "endpoint", s.address)
	ctx, cancel := context.WithCancelCause(ctx)
	defer s.tasks.Wait()
	defer s.daemon.Close()
	defer cancel(nil)
	fromDaemon := make(chan []byte)
	s.tasks.Go(func() { cancel(s.readDaemon(ctx, fromDaemon)) })

	var retry <-chan time.Time
	for err = errors.Join(s.handleDaemon(ctx, first), s.connectKeeper(ctx)); err == nil; {
		if s.keeper == nil && retry == nil {
			retry = time.After(keeperRetry)
		}
		select {
		case <-ctx.Done():
			err = context.Cause(ctx)
		case frame := <-fromDaemon:
			err = s.handleDaemon(ctx, frame)
		case <-retry:
			retry, err = nil, s.connectKeeper(ctx)
		case m, ok := <-s.fromKeeper:
			switch {
			case !ok:
				s.keeper, s.fromKeeper = nil, nil
				err = s.tellKeeperError(ctx, "the keeper has closed its connection")
			case m.Need != nil:
				s.tasks.Go(func() { s.download(ctx, *m.Need) })
			case m.Daemon != nil:
				err = write(ctx, s.daemon, m.Daemon)
			}
		}
	}
	return true, err
}

func (s *session) readDaemon(ctx context.Context, frames chan<- []byte) error {
	for {
		frame, err := s.daemon.ReadFrame(ctx)
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		select {
		case frames <- frame:
		case <-ctx.Done():
			return nil
		}
	}
}

// envelope is the part of a wire.ToHost that the link reads.
type envelope struct {
	Order    json.RawMessage  `json:"order,omitempty"`
	Complete bool             `json:"complete,omitempty"`
	Logs     *wire.LogRequest `json:"logs,omitempty"`
}

func (s *session) handleDaemon(ctx context.Context, frame []byte) error {
	var m envelope
	var order struct{ Environment string }
	err := json.Unmarshal(frame, &m)
	if err == nil && m.Order != nil {
		err = json.Unmarshal(m.Order, &order)
		s.orders[order.Environment] = m.Order
	}
	if err != nil {
		return fmt.Errorf("a frame of the daemon: %w", err)
	}
	s.complete = s.complete || m.Complete
	switch {
	case s.keeper != nil:
		if local.Send(s.keeper, json.RawMessage(frame)) != nil {
			_ = s.keeper.Close() // its reader reports that
		}
	case m.Logs != nil:
		return write(ctx, s.daemon, wire.FromHost{Logs: &wire.LogAnswer{ID: m.Logs.ID, Error: "the host's keeper is not running"}})
	}
	return nil
}

// dialKeeper opens a connection, which ends with ctx or when the returned function is called.
func (s *session) dialKeeper(ctx context.Context, opening local.Opening) (*local.Conn, func(), error) {
	raw, err := s.DialKeeper(ctx)
	if err != nil {
		return nil, nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	end := func() { stop(); _ = raw.Close() }
	conn := local.NewConn(raw)
	if err := local.Send(conn, opening); err != nil {
		end()
		return nil, nil, err
	}
	return conn, end, nil
}

// connectKeeper tries once. Its error is about the daemon.
func (s *session) connectKeeper(ctx context.Context) error {
	conn, end, err := s.dialKeeper(ctx, local.Opening{Session: true})
	if err != nil {
		return s.tellKeeperError(ctx, "the keeper cannot be reached: "+err.Error())
	}
	lines := make(chan local.FromKeeper)
	s.keeper, s.fromKeeper = conn, lines
	s.tasks.Go(func() {
		defer close(lines)
		defer end()
		for {
			m, err := local.Receive[local.FromKeeper](conn)
			if err != nil {
				return
			}
			select {
			case lines <- m:
			case <-ctx.Done():
				return
			}
		}
	})
	for _, order := range s.orders {
		err = errors.Join(err, local.Send(conn, envelope{Order: order}))
	}
	if err != nil || local.Send(conn, envelope{Complete: s.complete}) != nil {
		_ = conn.Close() // its reader reports that
		return nil
	}
	return s.tellKeeperError(ctx, "")
}

func (s *session) tellKeeperError(ctx context.Context, text string) error {
	if s.keeperError != nil && *s.keeperError == text {
		return nil
	}
	if s.keeperError = &text; text != "" {
		s.Logger.Warn("no connection to the keeper; is `forgeyard host keep` running?", "err", text)
	}
	return write(ctx, s.daemon, wire.FromHost{KeeperError: &text})
}

// download copies one file from the daemon to the keeper. If it breaks off, the keeper asks for the rest.
func (s *session) download(ctx context.Context, need local.Need) {
	answer := local.Download{ID: need.ID}
	stream, first, err := s.open(ctx, downloadPriority, wire.Opening{Fetch: &need.Fetch})
	if err == nil {
		defer stream.Close()
		err = json.Unmarshal(first, &answer.FetchAnswer)
	}
	if err != nil {
		answer.FetchAnswer = wire.FetchAnswer{Error: err.Error(), Retry: true}
	}
	conn, end, err := s.dialKeeper(ctx, local.Opening{Download: &answer})
	if err != nil {
		return
	}
	defer end()
	for answer.Error == "" && err == nil {
		err = copyFrame(ctx, stream, conn)
	}
}

func copyFrame(ctx context.Context, from *transport.Stream, to net.Conn) error {
	const stall = time.Minute
	ctx, cancel := context.WithTimeout(ctx, stall)
	defer cancel()
	frame, err := from.ReadFrame(ctx)
	if err != nil {
		return err
	}
	if err := to.SetWriteDeadline(time.Now().Add(stall)); err != nil {
		return err
	}
	_, err = to.Write(frame)
	return err
}
