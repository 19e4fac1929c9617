// This file defines Endpoint, which carries every kind of traffic over one UDP socket with one identity.

package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/tasks"
	"github.com/quic-go/quic-go"
)

// Peer describes the other end of a connection. Subject is proved by its certificate, whereas Hello is only what the
// peer claims.
type Peer struct {
	Subject     pki.Subject
	Certificate [32]byte // SHA-256 of the certificate
	Hello       Hello
	Remote      net.Addr
	Expires     time.Time // when the certificate expires
}

// Node returns the peer's node id, or zero if the peer is not a node.
func (p Peer) Node() fsm.NodeID {
	id, _ := p.Subject.NodeID()
	return id
}

// Config describes an endpoint.
type Config struct {
	// Conn is the socket. Once Listen has succeeded, the endpoint owns it and closes it.
	Conn     net.PacketConn
	Identity *pki.Identity
	// Accept is the only kind of peer, such as node or agent, that may connect to this socket. It is empty for a socket that only dials.
	Accept pki.Kind
	// AcceptHosts also lets hosts, the machines that run services, connect to this socket. Agents and hosts can still make only the calls that are meant for
	// their own kind.
	AcceptHosts bool
	// Hello returns the message in which this endpoint describes itself to a peer during the handshake.
	Hello func() Hello
	// Admit authorizes each incoming call and stream. It runs after the endpoint has checked that this kind of peer may use
	// the message family (a class of traffic, such as Raft). `method` is empty for a stream. If Admit returns an *Error,
	// its code is sent to the peer. CodeRemoved also closes the connection. Admit may be nil only if Accept is empty.
	Admit func(p Peer, fam Family, method string) error
	// Rejected is called when this side refuses a peer, or a peer refuses this side. It must not block.
	Rejected func(remote net.Addr, peer pki.Subject, err *Error)
	// Incumbent returns the incarnation that is currently registered for a node ID. As long as that process responds, the endpoint
	// refuses other processes that use the same node ID. If Incumbent is nil, a newer process always replaces the older one.
	Incumbent func(fsm.NodeID) fsm.IncarnationID
	// Echo makes the endpoint answer the probes of package transport/echo.
	Echo   bool
	Limits Limits
	Logger *slog.Logger
	// Now is used to check the validity of certificates. It defaults to time.Now.
	Now func() time.Time
}

// Endpoint dials and accepts connections on one socket. All of its methods are safe for concurrent use.
type Endpoint struct {
	cfg    Config
	limits Limits
	codec  *codec
	log    *slog.Logger

	tr   *quic.Transport
	ln   *quic.Listener // nil if the socket only dials
	quic *quic.Config

	ctx    context.Context // cancelled when Close begins
	cancel context.CancelFunc
	tasks  tasks.Group
	closed sync.Once

	gate     gate
	peers    registry
	dials    dialer
	backlog  backlog
	refusals refusalLog
	routes   routes
	removed  sync.Map // the set of fsm.NodeIDs that were passed to BanNode
	resolver atomic.Pointer[func(fsm.NodeID) (string, bool)]
}

// alpn is the protocol name in the TLS handshake. General-purpose clients do not offer it, so their handshakes fail.
const alpn = "forgeyard/1"

// Listen starts an endpoint on cfg.Conn. If it fails, the caller must still close the socket.
func Listen(cfg Config) (*Endpoint, error) {
	if cfg.Conn == nil || cfg.Identity == nil || cfg.Hello == nil {
		return nil, errors.New("transport: Config.Conn, Config.Identity and Config.Hello are required")
	}
	if cfg.Accept != "" && cfg.Admit == nil {
		return nil, errors.New("transport: Config.Admit is required when Config.Accept is set")
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	codec, err := newCodec()
	if err != nil {
		return nil, fmt.Errorf("transport: codec: %w", err)
	}
	limits := cfg.Limits.withDefaults(withAgents(cfg.Accept, cfg.Identity.Subject().Kind))
	e := &Endpoint{
		cfg: cfg, limits: limits, codec: codec, log: cfg.Logger,
		quic: &quic.Config{
			HandshakeIdleTimeout:  limits.Handshake,
			MaxIdleTimeout:        limits.Idle,
			KeepAlivePeriod:       limits.KeepAlive,
			MaxIncomingStreams:    limits.Streams,
			MaxIncomingUniStreams: -1,

			InitialPacketSize:       packetSize,
			DisablePathMTUDiscovery: true,
			EnableDatagrams:         true, // needed for the probe datagrams with which checkPath tests the network path
		},
	}
	e.ctx, e.cancel = context.WithCancel(context.Background())
	e.peers.init(limits)
	e.dials.init(limits)
	e.routes.init()
	// Use the same QUIC stateless reset key after every restart, so that the new process can immediately reset its peers'
	// stale connections. Use a different key for each socket, so that a socket cannot reset another socket's connections.
	key := quic.StatelessResetKey(cfg.Identity.ResetKey("accept " + string(cfg.Accept)))
	e.tr = &quic.Transport{
		Conn:               quiet(cfg.Conn, &e.backlog),
		ConnectionIDLength: 8,
		StatelessResetKey:  &key,
		ConnContext:        e.enter,
		// Under load, a client must prove that its source address is not spoofed before it may start a handshake.
		VerifySourceAddress: func(net.Addr) bool { return e.gate.count() > limits.Handshakes/2 },
	}
	if cfg.Accept != "" {
		if e.ln, err = e.tr.Listen(e.serverTLS(), e.quic); err != nil {
			e.cancel()
			return nil, fmt.Errorf("transport: listen: %w", err)
		}
		e.tasks.Go(e.accept)
	}
	e.tasks.Go(e.recheckLoop)
	if cfg.Echo {
		e.tasks.Go(e.answerEchoes)
	}
	return e, nil
}

// Addr returns the socket's local address.
func (e *Endpoint) Addr() net.Addr { return e.cfg.Conn.LocalAddr() }

// SetResolver sets the function that returns a node's address. If it knows none, the endpoint uses the address from the
// node's last hello.
func (e *Endpoint) SetResolver(f func(fsm.NodeID) (addr string, ok bool)) { e.resolver.Store(&f) }

// BanNode is like CloseNode, but also prevents all future calls to the node. Raft would otherwise keep sending the log
// to a removed node for a while.
func (e *Endpoint) BanNode(n fsm.NodeID, reason string) {
	e.removed.Store(n, true)
	e.CloseNode(n, reason)
}

// CloseNode closes every connection of a node with CodeRemoved and the given reason.
func (e *Endpoint) CloseNode(n fsm.NodeID, reason string) {
	for _, c := range e.peers.of(nodeKey(n)) {
		c.close(&Error{Code: CodeRemoved, Message: reason})
	}
}

// Close closes all connections and the socket, and waits for the endpoint's goroutines to exit.
func (e *Endpoint) Close() error {
	var err error
	e.closed.Do(func() {
		e.tasks.Refuse()
		e.cancel()
		for _, c := range e.peers.all() {
			c.close(&Error{Code: CodeShutdown})
		}
		if e.ln != nil {
			err = e.ln.Close()
		}
		err = errors.Join(err, e.tr.Close(), e.cfg.Conn.Close())
	})
	e.tasks.Wait()
	return err
}

// reject reports a refusal by either side, and closes the connection.
func (e *Endpoint) reject(qc *quic.Conn, peer pki.Subject, err *Error) {
	e.rejected(qc.RemoteAddr(), peer, err)
	_ = qc.CloseWithError(quic.ApplicationErrorCode(err.Code), clip(err.Message)) // CloseWithError always returns nil.
}

func (e *Endpoint) rejected(remote net.Addr, peer pki.Subject, err *Error) {
	if e.ctx.Err() != nil {
		return
	}
	if more, ok := e.refusals.note(refusalKey{peer, err.Code, err.Remote}, time.Now()); ok {
		e.log.Warn("peer refused", "remote", remote, "peer", peer, "by_peer", err.Remote, "error", err, "unsaid_before", more)
	}
	if e.cfg.Rejected != nil {
		e.cfg.Rejected(remote, peer, err)
	}
}

func (e *Endpoint) baseTLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{alpn},
		// Disable session resumption, because a resumed session would skip the verification of the peer's current certificate.
		SessionTicketsDisabled: true,
		Time:                   e.cfg.Now,
	}
}

// serverTLS returns the configuration for incoming connections. It requires a certificate and proof of its key. The
// certificate itself is verified right after the handshake, before any data is read, because a TLS alert could not tell
// the peer why it was refused. See DESIGN.md.
func (e *Endpoint) serverTLS() *tls.Config {
	c := e.baseTLS()
	c.GetCertificate = e.cfg.Identity.GetCertificate
	c.ClientAuth = tls.RequireAnyClientCert
	return c
}

// clientTLS returns the configuration for dialling. It turns off the library's verification, which is based on host
// names; authenticate verifies the certificate instead.
func (e *Endpoint) clientTLS() *tls.Config {
	c := e.baseTLS()
	c.GetClientCertificate = e.cfg.Identity.GetClientCertificate
	c.InsecureSkipVerify = true
	return c
}

// acceptedKind returns the kind of certificate, such as agent or host, that an incoming connection must present.
func (e *Endpoint) acceptedKind(qc *quic.Conn) pki.Kind {
	if chain := qc.ConnectionState().TLS.PeerCertificates; e.cfg.AcceptHosts && len(chain) > 0 {
		if claimed, err := pki.SubjectOf(chain[0]); err == nil && claimed.Kind == pki.KindHost {
			return pki.KindHost
		}
	}
	return e.cfg.Accept
}

// authenticate verifies the peer's certificate, and returns the peer that it identifies and its expiry.
func (e *Endpoint) authenticate(qc *quic.Conn, want pki.Expect) (Peer, time.Time, *Error) {
	chain := qc.ConnectionState().TLS.PeerCertificates
	want.Now = e.cfg.Now()
	s, err := e.cfg.Identity.Verify(chain, want)
	if err != nil {
		var out *Error
		errors.As(classify(err), &out)
		return Peer{Subject: s, Remote: qc.RemoteAddr()}, time.Time{}, out
	}
	return Peer{Subject: s, Certificate: pki.Fingerprint(chain[0]), Remote: qc.RemoteAddr(), Expires: chain[0].NotAfter}, chain[0].NotAfter, nil
}
