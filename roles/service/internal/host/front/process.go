// One proxy as its keeper sees it.

package front

import (
	"encoding/json"
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
)

// patience is how many seconds a proxy may take to answer before it is killed.
const patience = 10

type process struct {
	*os.Process
	orders  *os.File
	events  *net.UnixConn
	answers chan event
	gone    chan struct{}
	has     map[int64]bool // the ports whose listeners it was sent

	ignoresRules bool // see Proxy.KnowsRules
}

func start(s settings) (*process, error) {
	theirOrders, orders, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer theirOrders.Close()
	pair, err := socketPair()
	if err != nil {
		return nil, errors.Join(err, orders.Close())
	}
	theirEvents := os.NewFile(uintptr(pair[1]), "events")
	defer theirEvents.Close()
	events, err := packetConn(pair[0])
	if err != nil {
		return nil, errors.Join(err, orders.Close())
	}
	text, _ := json.Marshal(s) // strings and numbers
	started, err := os.StartProcess("/proc/self/exe", []string{os.Args[0], "host", "proxy"}, &os.ProcAttr{
		Dir: "/", Env: []string{childmode.ProxyVariable + "=" + string(text)}, Files: []*os.File{nil, nil, os.Stderr, theirOrders, theirEvents},
	})
	if err != nil {
		return nil, errors.Join(err, orders.Close(), events.Close())
	}
	return newProcess(started, orders, events), nil
}

func socketPair() ([2]int, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_SEQPACKET, 0)
	if err == nil {
		syscall.CloseOnExec(pair[0])
		syscall.CloseOnExec(pair[1])
	}
	return pair, err
}

func newProcess(p *os.Process, orders *os.File, events *net.UnixConn) *process {
	return &process{Process: p, orders: orders, events: events, answers: make(chan event, 1), gone: make(chan struct{}), has: map[int64]bool{}}
}

// read passes events on until the process has ended.
func (p *process) read(hub *proxy.Hub) {
	defer close(p.gone)
	for buffer := make([]byte, maxEvent); ; {
		var e event
		if n, err := p.events.Read(buffer); err != nil || json.Unmarshal(buffer[:n], &e) != nil {
			_ = p.Kill() // the proxy has exited, or has sent a malformed event
			return
		}
		if e.Usage != nil {
			hub.AddUsage(*e.Usage)
			continue
		}
		select {
		case <-p.answers: // nobody waited for that one
		default:
		}
		p.answers <- e
	}
}

// ask sends an order and the listeners that it needs, and returns the answer. It kills a process that gives none.
func (p *process) ask(o order, listeners []int) event {
	sent := make(chan struct{})
	defer func() { <-sent }()
	go func() { // a failure shows as the process's end
		defer close(sent)
		_ = json.NewEncoder(p.orders).Encode(o)
		for _, fd := range listeners {
			_, _, _ = p.events.WriteMsgUnix([]byte{0}, syscall.UnixRights(fd), nil)
		}
	}()
	// Count the seconds one by one, so that the proxy is not killed after the machine was suspended.
	for range patience {
		select {
		case e := <-p.answers:
			if e.Seq == o.Seq {
				return e
			}
		case <-p.gone:
			return event{}
		case <-time.After(time.Second):
		}
	}
	_ = p.Kill()
	return event{}
}
