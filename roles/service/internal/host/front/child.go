// This file exchanges messages with one proxy child process.

package front

import (
	"encoding/json"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// ackSeconds is how many seconds a proxy may take to acknowledge a message from the keeper before it is killed.
const ackSeconds = 10

// Process is a running proxy.
type Process interface {
	// Send writes one message to the proxy, and then passes it the listening sockets of any new ports in
	// that message. If Send fails, Receive fails too.
	Send(order []byte, listeners []int)
	// Receive reads one event.
	Receive(event []byte) (int, error)
	// CloseOrders closes the pipe on which the keeper sends instructions to the proxy. That tells the proxy to exit.
	CloseOrders()
	// Kill stops the proxy at once.
	Kill()
	// Wait waits for the proxy to exit, releases its resources, and describes how it exited.
	Wait() string
}

type child struct {
	Process
	acks chan routes.Ack
	gone chan struct{}
	has  map[int64]bool // the ports whose listening sockets this proxy has received

	ignoresRules bool // see Proxy.KnowsRules
}

func newChild(p Process) *child {
	return &child{Process: p, acks: make(chan routes.Ack, 1), gone: make(chan struct{}), has: map[int64]bool{}}
}

// read receives the proxy's events and dispatches them, until the proxy has exited.
func (p *child) read(addUsage func(routes.Usage)) {
	defer close(p.gone)
	for buffer := make([]byte, routes.MaxEvent); ; {
		var e routes.Event
		if n, err := p.Receive(buffer); err != nil || json.Unmarshal(buffer[:n], &e) != nil {
			p.Kill() // the proxy has exited, or has sent a malformed event
			return
		}
		if e.Usage != nil {
			addUsage(*e.Usage)
		}
		if e.Ack == nil {
			continue
		}
		select {
		case <-p.acks: // Discard an earlier acknowledgement that no caller has read.
		default:
		}
		p.acks <- *e.Ack
	}
}

// ask sends the proxy a message with the listening sockets that it needs, and returns the acknowledgement. It kills a proxy that does not answer in time.
func (p *child) ask(o routes.Order, listeners []int) routes.Ack {
	sent := make(chan struct{})
	defer func() { <-sent }()
	go func() {
		defer close(sent)
		text, _ := json.Marshal(o) // Marshal cannot fail for values that were decoded from JSON
		p.Send(append(text, '\n'), listeners)
	}()
	// Count one-second timeouts instead of using one long timeout. A long one could expire while the
	// machine is suspended, and the keeper would then kill a healthy proxy.
	for range ackSeconds {
		select {
		case e := <-p.acks:
			if e.Seq == o.Seq {
				return e
			}
		case <-p.gone:
			return routes.Ack{}
		case <-time.After(time.Second):
		}
	}
	p.Kill()
	return routes.Ack{}
}
