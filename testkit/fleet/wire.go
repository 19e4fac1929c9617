// This file parses the PostgreSQL protocol in the proxy, so that the reply to a committed transaction can be dropped.

package fleet

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
)

const (
	maxMessage = 64 << 20 // a longer protocol message closes the connection
	maxHeld    = 64 << 10 // bytes that are buffered and forwarded in one write
)

// Loss selects the PostgreSQL reply that the proxy drops.
type Loss struct {
	SQL  string // a substring of one of the transaction's statements
	Tail bool   // drop only the final message, which confirms the commit, and not the whole reply
}

// errLost ends a connection whose reply was lost.
var errLost = errors.New("the reply was lost")

// wire tracks the protocol state of one connection. The server answers each Sync or simple query with one ReadyForQuery,
// and commits the transaction before sending that.
type wire struct {
	p *Proxy

	mu         sync.Mutex
	statements map[string]string // prepared statements, by name
	text       []string          // the SQL that the client has sent since its last Sync message
	rounds     [][]string        // the statements of each request that the server has not answered yet
}

func newWire(p *Proxy) *wire {
	// Begin with one pending round trip, because PostgreSQL also answers the startup packet with ReadyForQuery.
	return &wire{p: p, statements: map[string]string{}, rounds: [][]string{nil}}
}

// up forwards the client's messages to the server.
func (w *wire) up(server io.Writer, client *bufio.Reader) error {
	held, err := readStartup(client)
	for err == nil {
		if client.Buffered() == 0 || len(held) > maxHeld {
			if err = forward(server, held); err != nil {
				break
			}
			held = held[:0]
		}
		var m []byte
		if m, err = readMessage(client); err == nil {
			w.sent(m)
			held = append(held, m...)
		}
	}
	return err
}

// sent records one message that the client sent to PostgreSQL.
func (w *wire) sent(m []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	name, rest, _ := bytes.Cut(m[5:], []byte{0})
	second, _, _ := bytes.Cut(rest, []byte{0})
	switch m[0] {
	case 'P': // Parse: name, text
		w.statements[string(name)] = string(second)
	case 'B': // A Bind message starts with the portal name and the statement name.
		w.text = append(w.text, w.statements[string(second)])
	case 'Q':
		w.rounds = append(w.rounds, []string{string(name)})
	case 'S':
		w.rounds, w.text = append(w.rounds, w.text), nil
	}
}

// down forwards messages from PostgreSQL to the client. When the test wants to drop a reply, down
// buffers the messages until the transaction has finished.
func (w *wire) down(client net.Conn, server *bufio.Reader) error {
	var held []byte
	failed := false
	for {
		m, err := readMessage(server)
		if err != nil {
			return errors.Join(err, forward(client, held))
		}
		held = append(held, m...)
		failed = failed || m[0] == 'E'
		if m[0] != 'Z' {
			if w.wanted() || server.Buffered() > 0 && len(held) < maxHeld {
				continue
			}
			if err := forward(client, held); err != nil {
				return err
			}
			held = held[:0]
			continue
		}
		round := w.answered()
		if loss, lost := w.p.loses(round, failed || m[5] != 'I'); lost {
			if loss.Tail {
				return errors.Join(errLost, forward(client, held[:len(held)-len(m)]))
			}
			reset(client)
			return errLost
		}
		if err := forward(client, held); err != nil {
			return err
		}
		held, failed = held[:0], false
	}
}

// wanted reports whether PostgreSQL's current reply answers a statement whose reply the test has asked the proxy to drop.
func (w *wire) wanted() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.rounds) > 0 && w.p.watches(w.rounds[0])
}

// answered is called when PostgreSQL replies. It removes the oldest pending request from the queue, and returns that request's SQL statements.
func (w *wire) answered() (round []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.rounds) > 0 {
		round, w.rounds = w.rounds[0], w.rounds[1:]
	}
	return round
}

func forward(to io.Writer, b []byte) error {
	_, err := to.Write(b)
	return err
}

// readStartup reads a PostgreSQL startup message. Unlike later messages, it has no type byte before its length.
func readStartup(r io.Reader) ([]byte, error) {
	var head [4]byte
	return readBody(r, head[:], 0)
}

// readMessage reads one PostgreSQL protocol message: its type byte, its length and its body.
func readMessage(r io.Reader) ([]byte, error) {
	var head [5]byte
	return readBody(r, head[:], 1)
}

func readBody(r io.Reader, head []byte, at int) ([]byte, error) {
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, err
	}
	size := int(binary.BigEndian.Uint32(head[at:])) - 4
	if size < 0 || size > maxMessage {
		return nil, errors.New("invalid length of a PostgreSQL message")
	}
	m := make([]byte, len(head)+size)
	copy(m, head)
	_, err := io.ReadFull(r, m[len(head):])
	return m, err
}

// LoseReply simulates a lost COMMIT reply. The next transaction whose SQL contains loss.SQL commits,
// but the proxy drops the reply and closes the connection. It requires Options.LoseReplies.
func (p *Proxy) LoseReply(loss Loss) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loss = &loss
}

// KeepReplies cancels an earlier call of LoseReply, if that has not dropped a reply yet.
func (p *Proxy) KeepReplies() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.loss = nil
}

// LostReplies counts the dropped replies, so that a test can prove that its fault happened.
func (p *Proxy) LostReplies() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lost
}

func (p *Proxy) watches(round []string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.matches(round)
}

func (p *Proxy) matches(round []string) bool {
	if p.loss == nil {
		return false
	}
	for _, sql := range round {
		if strings.Contains(sql, p.loss.SQL) {
			return true
		}
	}
	return false
}

// loses reports whether the proxy should drop PostgreSQL's reply to the given statements. Each
// configured Loss drops one reply. The reply to a rolled-back transaction is never dropped.
func (p *Proxy) loses(round []string, failed bool) (Loss, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if failed || !p.matches(round) {
		return Loss{}, false
	}
	loss := *p.loss
	p.loss = nil
	p.lost++
	return loss, true
}
