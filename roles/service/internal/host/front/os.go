// This file implements System with real sockets and processes.

package front

import (
	"encoding/json"
	"errors"
	"net"
	"os"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/inherit"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// OS is the real System. It starts this binary as the proxy, so the program must link package proxy.
type OS struct{ Settings routes.Settings }

// Listen implements System.
func (OS) Listen(address string) (fd int, err error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	return inherit.Copy(listener.(*net.TCPListener))
}

// StopListening implements System. It calls shutdown(2) before closing the socket. Closing alone might
// leave it listening, because a child process that is being forked may hold a copy of the descriptor.
func (OS) StopListening(fd int) { _, _ = syscall.Shutdown(fd, syscall.SHUT_RDWR), syscall.Close(fd) }

// StartProxy implements System.
func (o OS) StartProxy() (Process, error) {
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
	events, err := inherit.UnixConn(pair[0])
	if err != nil {
		return nil, errors.Join(err, orders.Close())
	}
	text, _ := json.Marshal(o.Settings) // Marshal cannot fail for strings and numbers
	started, err := os.StartProcess("/proc/self/exe", []string{os.Args[0], "host", "proxy"}, &os.ProcAttr{
		Dir: "/", Env: []string{childmode.ProxyVariable + "=" + string(text)}, Files: []*os.File{nil, nil, os.Stderr, theirOrders, theirEvents},
	})
	if err != nil {
		return nil, errors.Join(err, orders.Close(), events.Close())
	}
	return &osProcess{started, orders, events}, nil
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

type osProcess struct {
	process *os.Process
	orders  *os.File
	events  *net.UnixConn
}

func (p *osProcess) Send(order []byte, listeners []int) {
	_, _ = p.orders.Write(order)
	for _, fd := range listeners {
		_, _, _ = p.events.WriteMsgUnix([]byte{0}, syscall.UnixRights(fd), nil)
	}
}

func (p *osProcess) Receive(event []byte) (int, error) { return p.events.Read(event) }
func (p *osProcess) CloseOrders()                      { _ = p.orders.Close() }
func (p *osProcess) Kill()                             { _ = p.process.Kill() }

func (p *osProcess) Wait() string {
	state, _ := p.process.Wait()
	_, _ = p.orders.Close(), p.events.Close()
	return state.String()
}
