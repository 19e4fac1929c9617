// This file defines the messages between an agent and a daemon, and the link that carries them.

package wire

import (
	"context"
	"fmt"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// These are the limits of the protocol, in bytes unless they say otherwise.
const (
	// ProtocolVersion is the protocol version of this binary. A daemon refuses any other.
	ProtocolVersion = 2
	// MaxMessage limits one encoded message; a full offer or completion stays far below.
	MaxMessage = 256 << 10
	// MaxTail limits how much of the end of a job's output is sent in its completion message.
	MaxTail = 16 << 10
	// MaxReason limits the reason of a completion or refusal.
	MaxReason = 512
	// MaxSlots limits the number of leases that an agent holds.
	MaxSlots = 1024
	// MaxNote is the maximum length of the status text in a Progress message.
	MaxNote = 256
	// StillBeats is the number of consecutive heartbeats without progress after which an attempt may count as stalled; see Progress.
	StillBeats = 3
)

// Message is one frame; exactly one field is set. The first message of a stream
// says what the stream is: Hello makes it a link, Transfer a transfer stream,
// whose later frames are Frames (transfer.go).
//
// An attempt goes: Offer → Answer(accepted) → Start → Complete → Completed. The
// lease is extended in the database by Answer, before Start, so an offer that
// was buffered across a pause can never start a job whose lease has ended.
type Message struct {
	// The following messages are sent by the agent.
	Hello    *Hello    `cbor:"1,keyasint,omitempty"`
	Answer   *Answer   `cbor:"2,keyasint,omitempty"`
	Beat     *Beat     `cbor:"3,keyasint,omitempty"`
	Complete *Complete `cbor:"4,keyasint,omitempty"`
	Release  *Release  `cbor:"5,keyasint,omitempty"`
	Transfer *Transfer `cbor:"6,keyasint,omitempty"`
	Doubt    *Doubt    `cbor:"7,keyasint,omitempty"`
	Probe    bool      `cbor:"8,keyasint,omitempty"` // Probe has no content. Its only purpose is to make QUIC acknowledge a packet.
	// The following messages are sent by the daemon.
	Welcome   *Welcome     `cbor:"10,keyasint,omitempty"`
	Offer     *Offer       `cbor:"11,keyasint,omitempty"`
	Start     *Start       `cbor:"12,keyasint,omitempty"`
	Pulse     *Pulse       `cbor:"13,keyasint,omitempty"`
	Completed *Completed   `cbor:"14,keyasint,omitempty"`
	Cancel    *CancelOrder `cbor:"15,keyasint,omitempty"`
	Goodbye   *Goodbye     `cbor:"16,keyasint,omitempty"`
	Drain     *Drain       `cbor:"17,keyasint,omitempty"`
	// Gone answers a Doubt message, in which an agent asks a second daemon whether its own daemon has failed. It is true if so.
	Gone bool `cbor:"18,keyasint,omitempty"`
}

// Doubt asks another daemon whether the agent's own daemon, Node, has failed. An agent sends it when Node stops
// responding. The receiver answers only if Node was its Raft leader and it has also just lost contact with Node.
type Doubt struct {
	Node string `cbor:"1,keyasint"`
}

// Hello is the agent's first message on a connection. Its Session stays the same until the agent restarts.
type Hello struct {
	Protocol uint32   `cbor:"1,keyasint"`
	Session  string   `cbor:"2,keyasint"`
	Slots    int      `cbor:"3,keyasint"`
	Labels   []string `cbor:"4,keyasint"`
	Build    string   `cbor:"5,keyasint"`
	Known    []string `cbor:"6,keyasint"` // the leases that the agent still tracks
}

// Verdict is an agent's answer to an offer.
type Verdict uint8

// These are an agent's possible replies to a job offer. None of them counts as a failed attempt.
const (
	Accepted Verdict = 1 // the agent will start the job when the daemon sends Start
	Reread   Verdict = 2 // Reread means that the offer's epoch is stale, so the daemon must reload the offer from the database.
	Busy     Verdict = 3 // no free slot at the moment: offer again later
)

// Answer is an agent's reply to a job offer. If the agent has started this lease before, or accepts no
// new jobs, it gives up the lease with a Release message instead.
type Answer struct {
	Lease   string  `cbor:"1,keyasint"`
	Verdict Verdict `cbor:"2,keyasint"`
}

// Beat is an agent's heartbeat. It extends the leases that it lists, and reports the progress of each.
type Beat struct {
	Seq    uint64     `cbor:"1,keyasint"`
	Leases []Progress `cbor:"2,keyasint"`
	// Closing means that the agent is shutting down. It finishes its running jobs, and should get no new leases until
	// its next Hello.
	Closing bool `cbor:"3,keyasint,omitempty"`
}

// Progress is how far one attempt has come.
//
// Work counts signs of life of the attempt: its supervisor's answers to the probe before each
// heartbeat or, without a supervisor, the steps of its goroutine. It never decreases within an agent
// session. A heartbeat alone proves only that the link is alive. So a daemon stops extending a lease
// (omits it from Pulse.Alive) once StillBeats consecutive heartbeats on one link showed the same Work
// and Timing.Still has passed since the first. The agent then kills the attempt, or the lease expires.
type Progress struct {
	Lease string `cbor:"1,keyasint"`
	Bytes int64  `cbor:"2,keyasint"` // the size of the output so far
	Work  uint64 `cbor:"3,keyasint,omitempty"`
	// Note says what the attempt is waiting for, if anything, in at most MaxNote bytes. An example is "waiting for its
	// source: FY-CAS-001 …".
	Note string `cbor:"4,keyasint,omitempty"`
}

// Complete reports the end of an attempt; it is repeated until Completed answers it.
type Complete struct {
	Lease    string        `cbor:"1,keyasint"`
	Outcome  model.Outcome `cbor:"2,keyasint"`
	ExitCode *int          `cbor:"3,keyasint,omitempty"`
	Duration time.Duration `cbor:"4,keyasint"`
	Tail     []byte        `cbor:"5,keyasint"`
	Reason   string        `cbor:"6,keyasint"`
	LogBytes int64         `cbor:"7,keyasint,omitempty"` // the length of the attempt's whole log; any part that is not stored yet follows on log streams
	// WholeLog is true if the attempt's entire log fits in Tail. The daemon may store Tail as the log. If
	// it does, it sets Completed.LogStored in its reply.
	WholeLog bool `cbor:"8,keyasint,omitempty"`
}

// Release gives up a lease without a result, so that the job is requeued without waiting for the lease to expire.
// Completed answers it.
//
// Started is false if no step ran, because the agent refused the job or could not fetch its inputs. It is
// informational, and the lease counts as an attempt either way.
type Release struct {
	Lease   string `cbor:"1,keyasint"`
	Reason  string `cbor:"2,keyasint"`
	Started bool   `cbor:"3,keyasint,omitempty"`
}

// Welcome is the daemon's reply to Hello. Keep lists the agent's leases that are still valid according
// to the database. The agent has lost all other leases that it listed in Hello.Known.
type Welcome struct {
	Node  string        `cbor:"1,keyasint"` // the daemon's node ID
	Link  string        `cbor:"2,keyasint"` // the ID of this connection, which changes at each reconnect
	TTL   time.Duration `cbor:"3,keyasint"` // how long a heartbeat extends a lease
	Every time.Duration `cbor:"4,keyasint"` // heartbeat interval
	Keep  []string      `cbor:"5,keyasint"`
	Drain bool          `cbor:"6,keyasint,omitempty"` // whether the agent is draining; see Drain.On
	// Patience is the daemons' timeout for an unresponsive Raft leader. With 0, an agent sends no Doubt or Probe.
	Patience time.Duration `cbor:"7,keyasint,omitempty"`
}

// Offer asks an agent to run an attempt. Generation and Epoch identify the scheduler that dispatched it.
type Offer struct {
	Lease      string         `cbor:"1,keyasint"`
	Role       fsm.Role       `cbor:"2,keyasint"`
	Generation fsm.Generation `cbor:"3,keyasint"`
	Epoch      fsm.Epoch      `cbor:"4,keyasint"`
	Run        string         `cbor:"5,keyasint"`
	Job        string         `cbor:"6,keyasint"`
	Attempt    int            `cbor:"7,keyasint"`
	// Steps are the job's steps, in order. The first failure stops the attempt. Each named step is announced in the log as "== step NAME".
	Steps   []model.Step      `cbor:"8,keyasint"`
	Env     map[string]string `cbor:"9,keyasint"`
	Timeout time.Duration     `cbor:"10,keyasint"`           // covers only the steps; transfers have their own timeouts
	Source  string            `cbor:"11,keyasint,omitempty"` // digest of the run's source archive, "sha256:<hex>"; empty means none
	// Inputs are the outputs of this job's dependencies. They are unpacked in this order, after the source tree.
	Inputs   []Input        `cbor:"12,keyasint,omitempty"`
	Outputs  []model.Output `cbor:"13,keyasint,omitempty"` // the outputs to store after the last step, before Complete is sent
	LogLimit int64          `cbor:"14,keyasint,omitempty"` // the maximum size of the log in bytes; 0 means DefaultLogLimit
	// Trust is a token that changes each time the agent becomes trusted. It is empty if the agent is untrusted.
	Trust string `cbor:"15,keyasint,omitempty"`
}

// Input is an earlier job's output that an attempt receives.
type Input struct {
	Job    string `cbor:"1,keyasint"` // name of the job that made it
	Name   string `cbor:"2,keyasint"`
	Path   string `cbor:"3,keyasint"`           // the output's path in the working directory, which is the same for the producing and the consuming job
	Digest string `cbor:"4,keyasint"`           // the "sha256:<hex>" digest of the output's blob in the artifact store
	Image  bool   `cbor:"5,keyasint,omitempty"` // the artifact is the index of a container image, which the job may pull
}

// Start is the daemon's reply when an agent accepts a job offer. If Granted is true, the agent may run
// the job. Otherwise the lease is no longer valid.
type Start struct {
	Lease   string `cbor:"1,keyasint"`
	Granted bool   `cbor:"2,keyasint"`
}

// Pulse is the daemon's reply to a heartbeat (Beat). If a lease was in the heartbeat but is not in Alive, the agent has lost it.
type Pulse struct {
	Seq   uint64   `cbor:"1,keyasint"`
	Alive []string `cbor:"2,keyasint"`
}

// Completed is the daemon's reply to an agent's Complete or Release message. If Accepted is false, the
// lease was already closed, and the agent must not retry.
type Completed struct {
	Lease    string `cbor:"1,keyasint"`
	Accepted bool   `cbor:"2,keyasint"`
	// LogStored means that the daemon has stored the whole log from the completion message, so the agent need not upload it.
	LogStored bool `cbor:"3,keyasint,omitempty"`
}

// CancelOrder cancels one attempt. It may arrive more than once.
type CancelOrder struct {
	Lease string `cbor:"1,keyasint"`
}

// Drain tells an agent to start or stop draining. It may be delivered more than once. A draining agent
// finishes its running jobs, and declines new offers with a Release message.
type Drain struct {
	On bool `cbor:"1,keyasint"`
}

// Goodbye says why the daemon closes the link.
type Goodbye struct {
	Reason string `cbor:"1,keyasint"`
}

// Link is one transport session between an agent and a daemon. Send and Receive
// may run at the same time, each from one goroutine; Close ends both.
type Link interface {
	Send(ctx context.Context, m Message) error
	Receive(ctx context.Context) (Message, error)
	Close() error
}

// Uplink is the agent's side of a link. It can also open transfer streams to the same daemon.
type Uplink interface {
	Link
	// Open opens a stream for one transfer; the caller closes it.
	Open(ctx context.Context) (Frames, error)
}

// Connection is an optional interface that an Uplink implements if it runs over a real network.
type Connection interface {
	// Received returns the number of packets received so far, and the estimated round-trip time.
	Received() (packets uint64, roundTrip time.Duration)
	// Disconnect ends the connection with all its streams.
	Disconnect()
}

// Frames is a bidirectional stream of frames. One reader and one writer may use it concurrently. Close shuts down both
// directions, but frames already written are still delivered. ReadFrame returns io.EOF after the peer's last frame.
type Frames interface {
	ReadFrame(ctx context.Context) ([]byte, error)
	WriteFrame(ctx context.Context, b []byte) error
	Close()
}

// Dialer opens a link to one of the daemons' agent endpoints.
type Dialer interface {
	Dial(ctx context.Context, endpoint string) (Uplink, error)
}

var (
	encMode = mustEnc()
	decMode = mustDec()
)

func mustEnc() cbor.EncMode {
	m, err := cbor.CoreDetEncOptions().EncMode()
	if err != nil {
		panic(err) // This cannot happen, because the options are constant.
	}
	return m
}

func mustDec() cbor.DecMode {
	m, err := cbor.DecOptions{
		DupMapKey: cbor.DupMapKeyEnforcedAPF, MaxNestedLevels: 8, MaxArrayElements: 4096, MaxMapPairs: 1024,
		IndefLength: cbor.IndefLengthForbidden, TagsMd: cbor.TagsForbidden,
	}.DecMode()
	if err != nil {
		panic(err) // This cannot happen, because the options are constant.
	}
	return m
}

// EncodeMessage writes a message as one frame of at most MaxMessage bytes.
func EncodeMessage(m Message) ([]byte, error) {
	b, err := encMode.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode message: %w", err)
	}
	if len(b) > MaxMessage {
		return nil, fmt.Errorf("encode message: %d bytes; the limit is %d", len(b), MaxMessage)
	}
	return b, nil
}

// DecodeMessage reads one frame. Unknown fields are ignored, so a newer peer may add some.
func DecodeMessage(b []byte) (Message, error) {
	var m Message
	if len(b) > MaxMessage {
		return m, fmt.Errorf("decode message: %d bytes; the limit is %d", len(b), MaxMessage)
	}
	if err := decMode.Unmarshal(b, &m); err != nil {
		return Message{}, fmt.Errorf("decode message: %w", err)
	}
	return m, nil
}
