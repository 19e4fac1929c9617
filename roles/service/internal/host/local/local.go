// Package local is the protocol between a host's link and its keeper: lines of JSON on connections that the link opens.
//
// An upgrade replaces the link while the keeper continues, so both ignore fields and frames that they do not know. The
// link passes orders and reports on as raw JSON, so it drops no field either.
package local

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Opening is the first line of a connection, and says what the connection is for. Exactly one field is
// set, except that Cluster and Pings accompany Session.
type Opening struct {
	// Session marks the connection that relays messages between the keeper and a daemon. The link process opens it once it has reached a daemon,
	// and it replaces any earlier session. The link sends wire.ToHost lines. The keeper sends FromKeeper lines, starting with all its reports.
	Session bool `json:"session,omitempty"`
	// Cluster identifies the fleet that sends this session's orders. The stamps that say which order is newer can be compared only within one fleet.
	Cluster string `json:"cluster,omitempty"`
	// Pings is set if the link process promises to send a line at least once per PingEvery. A longer
	// silence then means that the link or the keeper was paused.
	Pings bool `json:"pings,omitempty"`
	// Download is set if this connection carries a file that the keeper requested in a Need message. The
	// rest of the connection is the file's content.
	Download *Download `json:"download,omitempty"`
	// Transfer is a JSON-encoded wire.Transfer. If it is set, the rest of the connection carries the transfer's data in both directions.
	Transfer json.RawMessage `json:"transfer,omitempty"`
	// Revoked reports that a daemon has refused the host's certificate as revoked. No further data follows on the connection.
	Revoked bool `json:"revoked,omitempty"`
	// PrivateAddress is set by `forgeyard host address` to change the host's private address. The keeper replies with an AddressAnswer.
	PrivateAddress string `json:"private_address,omitempty"`
}

// AddressAnswer says whether the keeper has accepted a new private address.
type AddressAnswer struct {
	Error string `json:"error,omitempty"`
}

// Download is the header that precedes the bytes of a downloaded file.
type Download struct {
	ID uint64 `json:"id"`
	wire.FetchAnswer
}

// FromKeeper is one line that the keeper sends to the link during a session.
type FromKeeper struct {
	Daemon json.RawMessage `json:"daemon,omitempty"` // a wire.FromHost
	Need   *Need           `json:"need,omitempty"`
}

// Need asks the link to download a file.
type Need struct {
	ID    uint64     `json:"id"`
	Fetch wire.Fetch `json:"fetch"`
}

const (
	maxLine = 4 << 20
	// writeTimeout is how long a write may block before the connection is closed.
	writeTimeout = 10 * time.Second
)

// PingEvery is how often the link asks whether its keeper is alive.
const PingEvery = 2 * time.Second

// staleAfter is how long the connection between link and keeper may be silent before any buffered messages are
// considered outdated. It is much shorter than the timeout after which a host without new orders reverts a rollout.
const staleAfter = 12 * time.Second

// Stale reports whether the given time is so long ago that buffered messages may be outdated. It also
// checks the wall clock, because the monotonic clock stops while a machine is suspended.
func Stale(last time.Time) bool {
	return time.Since(last) > staleAfter || time.Since(last.Round(0)) > staleAfter
}

// Conn is one connection. One reader and one writer may use it at the same time.
type Conn struct {
	net.Conn
	in *bufio.Reader
}

// NewConn wraps a connection.
func NewConn(c net.Conn) *Conn { return &Conn{Conn: c, in: bufio.NewReader(c)} }

// Read reads raw bytes from the connection, starting after the last JSON line that was received.
func (c *Conn) Read(p []byte) (int, error) { return c.in.Read(p) }

// Send writes v as one line of JSON.
func Send[T any](c *Conn, v T) error {
	line, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if err := c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return err
	}
	_, err = c.Write(append(line, '\n'))
	return err
}

// Receive reads one line.
func Receive[T any](c *Conn) (v T, err error) {
	var line []byte
	for len(line) <= maxLine {
		part, err := c.in.ReadSlice('\n')
		line = append(line, part...)
		if err == nil {
			err = json.Unmarshal(line, &v)
			return v, err
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return v, err
		}
	}
	return v, io.ErrShortBuffer
}
