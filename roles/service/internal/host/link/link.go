// Package link connects a host's keeper to a daemon. It stores nothing, so it can be killed or upgraded at any time.
package link

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/redial"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Config holds a link's settings and dependencies. Only Resolve is optional.
type Config struct {
	Endpoint   *transport.Endpoint // the QUIC endpoint, which uses the host's certificate
	Daemons    []string            // the addresses at which the daemons accept agents
	Resolve    redial.Resolver
	DialKeeper func(context.Context) (net.Conn, error)
	Build      string
	Logger     *slog.Logger
}

const (
	requestTimeout = 5 * time.Second
	keeperRetry    = 100 * time.Millisecond
	// keeperPatience is how long a keeper may be silent before its host counts as absent.
	keeperPatience = 7 * time.Second

	// Stream priorities: downloads never delay orders and reports.
	linkPriority, downloadPriority = 1, 5
)

// Run keeps the keeper connected to some daemon until ctx ends.
func Run(ctx context.Context, cfg Config) {
	cfg.Resolve = redial.Remembering(cfg.Resolve)
	daemons := redial.Config{Endpoints: cfg.Daemons, Resolve: cfg.Resolve, Logger: cfg.Logger}
	daemons.Ask = func(ctx context.Context, address string) (transport.Condition, error) {
		return cfg.Endpoint.AskCondition(ctx, address, transport.FamilyHost)
	}
	redial.Keep(ctx, daemons, func(ctx context.Context, address string) (bool, error) {
		s := &session{Config: cfg, address: address, orders: map[string]json.RawMessage{}}
		return s.run(ctx)
	})
}

// session is the state of the connection to one daemon. Its fields belong to the goroutine of run.
type session struct {
	Config
	address string
	daemon  *transport.Stream
	tasks   sync.WaitGroup

	// orders holds the last order of each environment, to be sent to a keeper that starts later.
	orders   map[string]json.RawMessage
	complete bool

	keeper      *local.Conn
	fromKeeper  chan local.FromKeeper // closed when the connection to the keeper breaks
	keeperError *string               // the value that was last sent to the daemon
	answers     bool                  // the keeper has answered on this connection; only then does it get orders
	heard       time.Time             // when the keeper last sent a line
	cluster     string
}

// open opens a stream to a daemon. It returns the stream, the daemon's first frame, and the id of the daemon's cluster.
func (s *session) open(ctx context.Context, address string, priority int8, opening wire.Opening) (*transport.Stream, []byte, string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	openStream := s.Endpoint.OpenStreamAddr
	if isBulk(opening) {
		openStream = s.Endpoint.OpenBulkStreamAddr
	}
	stream, peer, err := openStream(ctx, address, transport.FamilyHost)
	if err != nil {
		return nil, nil, "", err
	}
	stream.SetPriority(priority)
	var answer []byte
	if err = write(ctx, stream, opening); err == nil {
		answer, err = stream.ReadFrame(ctx)
	}
	if err != nil {
		stream.Close()
		return nil, nil, "", err
	}
	return stream, answer, peer.Subject.Cluster.String(), nil
}

// isBulk reports whether a stream will carry a file, or the input or output of a command.
func isBulk(o wire.Opening) bool {
	return o.Transfer != "" || o.Fetch != nil && strings.HasPrefix(o.Fetch.Digest, "sha256:")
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
	if s.daemon, first, s.cluster, err = s.open(ctx, s.address, linkPriority, wire.Opening{Link: &wire.Hello{Build: s.Build}}); err != nil {
		if refusedAsRevoked(err) {
			s.tellRevoked(ctx)
		}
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
	pings := time.NewTicker(local.PingEvery)
	defer pings.Stop()
	s.heard = time.Now()
	awake := s.heard
	for err = errors.Join(s.handleDaemon(ctx, first), s.connectKeeper(ctx)); err == nil; {
		if s.keeper == nil && retry == nil {
			retry = time.After(keeperRetry)
		}
		var handle func() error
		select {
		case <-ctx.Done():
			return true, context.Cause(ctx)
		case frame := <-fromDaemon:
			handle = func() error { return s.handleDaemon(ctx, frame) }
		case <-retry:
			retry, handle = nil, func() error { return s.connectKeeper(ctx) }
		case <-pings.C:
			handle = func() error { return s.ping(ctx) }
		case m, open := <-s.fromKeeper:
			handle = func() error { return s.handleKeeper(ctx, m, open) }
		}
		if local.Stale(awake) {
			return true, errors.New("this process was stopped for a while, so queued messages may be outdated")
		}
		awake, err = time.Now(), handle()
	}
	return true, err
}

// refusedAsRevoked reports whether a daemon has refused this host's certificate as revoked.
func refusedAsRevoked(err error) bool {
	refusal, ok := errors.AsType[*transport.Error](err)
	return ok && refusal.Remote && refusal.Code == transport.CodeRevoked
}

// tellRevoked tells the keeper that this host's certificate is revoked. The keeper then stops every environment that
// keeps data on a home host. A revoked host gets no more orders, so it would not learn that the data had moved elsewhere.
func (s *session) tellRevoked(ctx context.Context) {
	// A failure is ignored, because the link tries again when a daemon next refuses the certificate.
	if _, end, err := s.dialKeeper(ctx, local.Opening{Revoked: true}); err == nil {
		end()
	}
}

// ping is the message that checks whether the keeper is alive. It takes the form of an empty log request.
var ping = envelope{Question: &wire.Question{}}

func (s *session) ping(ctx context.Context) error {
	switch {
	case s.keeper == nil:
	case time.Since(s.heard) > keeperPatience:
		if s.answers {
			s.answers = false
			// Close the connection, so that orders for the hung keeper do not pile up. After reconnecting, the
			// link sends no orders until the keeper answers.
			_ = s.keeper.Close()
		}
		return s.tellKeeperError(ctx, "the keeper does not answer: it is stopped or hangs")
	case s.answers:
		toKeeper(s, ping)
	}
	return nil
}

func toKeeper[T any](s *session, line T) {
	if local.Send(s.keeper, line) != nil {
		_ = s.keeper.Close() // the connection's reader reports the failure
	}
}

func (s *session) handleKeeper(ctx context.Context, m local.FromKeeper, open bool) error {
	if !open {
		s.keeper, s.fromKeeper, s.answers = nil, nil, false
		return s.tellKeeperError(ctx, "the keeper has closed its connection")
	}
	s.heard = time.Now()
	var answer struct{ Logs *wire.Answer }
	switch {
	case m.Need != nil:
		s.tasks.Go(func() { s.download(ctx, *m.Need) })
	case m.Daemon == nil, json.Unmarshal(m.Daemon, &answer) == nil && answer.Logs != nil && answer.Logs.ID == ping.Question.ID:
	default:
		if err := write(ctx, s.daemon, m.Daemon); err != nil {
			return err
		}
	}
	if s.answers {
		return nil
	}
	s.answers = true
	for _, order := range s.orders {
		toKeeper(s, envelope{Order: order})
	}
	toKeeper(s, envelope{Complete: s.complete})
	return s.tellKeeperError(ctx, "")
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

// envelope holds the subset of a wire.ToHost message's fields that the link process needs to decode.
type envelope struct {
	Order    json.RawMessage `json:"order,omitempty"`
	Complete bool            `json:"complete,omitempty"`
	Question *wire.Question  `json:"logs,omitempty"`
	Forget   string          `json:"forget,omitempty"`
	Transfer string          `json:"transfer,omitempty"`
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
		return fmt.Errorf("decode a frame from the daemon: %w", err)
	}
	s.complete = s.complete || m.Complete
	delete(s.orders, m.Forget)
	switch {
	case m.Transfer != "":
		s.tasks.Go(func() { s.transfer(ctx, m.Transfer) })
	case s.answers:
		toKeeper(s, json.RawMessage(frame))
	case m.Question != nil:
		return write(ctx, s.daemon, wire.FromHost{Answer: &wire.Answer{ID: m.Question.ID, Error: "the host's keeper does not answer"}})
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

// connectKeeper tries once to connect to the keeper. It returns an error only if the connection to the daemon has failed.
func (s *session) connectKeeper(ctx context.Context) error {
	conn, end, err := s.dialKeeper(ctx, local.Opening{Session: true, Cluster: s.cluster, Pings: true})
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
	toKeeper(s, ping)
	return nil
}

func (s *session) tellKeeperError(ctx context.Context, text string) error {
	if s.keeperError != nil && *s.keeperError == text {
		return nil
	}
	s.keeperError = &text
	if text != "" {
		s.Logger.Warn("no connection to the keeper; is `forgeyard host keep` running?", "err", text)
	}
	return write(ctx, s.daemon, wire.FromHost{KeeperError: &text})
}

// download copies one file from the daemon to the keeper. If the download is interrupted, the keeper asks for the rest.
func (s *session) download(ctx context.Context, need local.Need) {
	answer := local.Download{ID: need.ID}
	var stream *transport.Stream
	stream, answer.FetchAnswer = s.fetch(ctx, s.address, need.Fetch)
	if answer.NoKey {
		stream, answer.FetchAnswer = s.fetchElsewhere(ctx, need.Fetch, answer.FetchAnswer)
	}
	if stream != nil {
		defer stream.Close()
	}
	conn, end, err := s.dialKeeper(ctx, local.Opening{Download: &answer})
	if err != nil {
		return
	}
	var sending tasks.Children
	defer sending.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer end()
	if ask, _ := need.Fetch.ReplayOf(); ask.Visit != nil && stream != nil { // Only such a request has an input.
		sending.Go(func() {
			defer cancel()
			for chunk := make([]byte, 32<<10); ; {
				if n, err := conn.Read(chunk); err != nil || stream.WriteFrame(ctx, chunk[:n]) != nil {
					return
				}
			}
		})
	}
	for answer.Error == "" && err == nil {
		err = copyFrame(ctx, stream, conn)
	}
}

// fetch requests a download from the daemon at address. The returned stream is nil if the answer is an error.
func (s *session) fetch(ctx context.Context, address string, f wire.Fetch) (_ *transport.Stream, answer wire.FetchAnswer) {
	stream, first, _, err := s.open(ctx, address, downloadPriority, wire.Opening{Fetch: &f})
	if err == nil {
		if err = json.Unmarshal(first, &answer); err == nil && answer.Error == "" {
			return stream, answer
		}
		stream.Close()
	}
	if err != nil {
		answer = wire.FetchAnswer{Error: err.Error(), Retry: true}
	}
	return nil, answer
}

// fetchElsewhere asks the other daemons for a secret that the connected daemon cannot decrypt. If none can, the error names the daemons that lack the key.
func (s *session) fetchElsewhere(ctx context.Context, f wire.Fetch, refusal wire.FetchAnswer) (*transport.Stream, wire.FetchAnswer) {
	lacking := []string{s.address}
	for _, address := range redial.Expand(ctx, s.Daemons, s.Resolve) {
		if address == s.address {
			continue
		}
		stream, answer := s.fetch(ctx, address, f)
		if stream != nil {
			s.Logger.Warn("the connected daemon lacks a key for secrets, so they were fetched from another daemon", "linked", s.address, "other", address)
			return stream, answer
		} else if answer.NoKey {
			lacking = append(lacking, address)
		}
	}
	refusal.Error = fmt.Sprintf("no daemon that answers has the key (asked: %s): %s", strings.Join(lacking, ", "), refusal.Error)
	return nil, refusal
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
