// The proxy's process.

package front

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
)

func init() { childmode.Proxy.Enter(runProxy) }

// runProxy runs before main, so the proxy reads no configuration, and a program that embeds the keeper needs no command for it.
func runProxy() int {
	if err := serve(os.Getenv(childmode.ProxyVariable)); err != nil {
		fmt.Fprintln(os.Stderr, "the proxy has failed:", err)
		return 1
	}
	return 0
}

const (
	// idleGrace is how long a retired proxy leaves idle connections open, and drainLimit how long it serves at all.
	idleGrace, drainLimit = 15 * time.Second, time.Hour
	// lastWords is how long the proxy may go on sending answers after the keeper has exited.
	lastWords = time.Second
	// usageEvery is the shortest interval between two reports of usage to the keeper.
	usageEvery = 20 * time.Millisecond
)

type child struct {
	settings
	hub      *proxy.Hub
	files    proxy.Files
	events   *net.UnixConn
	servers  map[int64]*proxy.Server
	draining sync.WaitGroup
	flushing sync.Mutex
}

func serve(text string) (err error) {
	signal.Ignore(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP) // the keeper drains the services first
	// The live heap is a few megabytes, so by default the collector would run many times a second under load.
	debug.SetGCPercent(400)
	c := &child{servers: map[int64]*proxy.Server{}}
	if err := json.Unmarshal([]byte(text), &c.settings); err != nil {
		return err
	}
	if c.files.Root, err = os.OpenRoot(c.Files); err != nil { // before changing the user, who may be unable to enter the parent folders
		return err
	}
	if err := becomeUser(c.User); err != nil {
		return fmt.Errorf("become the user %d: %w", c.User, err)
	}
	if c.events, err = packetConn(eventsFD); err != nil {
		return err
	}
	c.hub = proxy.NewHub(proxy.Trust{}, nil) // the first order brings the real trust, before any port
	go c.sendUsage()                         // it ends with the process
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ended, retired := make(chan error, 1), make(chan struct{})
	go func() { ended <- c.obey(ctx, retired) }()
	drained := make(chan struct{})
	go func() { <-retired; c.draining.Wait(); close(drained) }()
	select {
	case err = <-ended:
	case <-drained:
		c.flush() // the last requests of a proxy that an upgrade has retired
		return nil
	}
	select {
	case <-drained:
	case <-time.After(lastWords):
	}
	return err
}

func becomeUser(id int) error {
	if id == 0 {
		return nil
	}
	// Linux also forbids tracing a process that has changed its user.
	return errors.Join(syscall.Setgroups(nil), syscall.Setgid(id), syscall.Setuid(id))
}

// packetConn takes over a descriptor.
func packetConn(fd int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(fd), "events")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	return conn.(*net.UnixConn), nil
}

// obey applies the keeper's orders until the keeper exits. It closes retired once the proxy will open no more ports.
func (c *child) obey(ctx context.Context, retired chan<- struct{}) error {
	retire := sync.OnceFunc(func() { close(retired) })
	defer retire()
	defer c.keepOnly(ctx, nil, 0)
	for in := json.NewDecoder(os.NewFile(ordersFD, "orders")); ; {
		var o order
		if in.Decode(&o) != nil {
			return nil
		}
		if o.Table != nil {
			if err := c.hub.ApplyHostState(o.Host); err != nil {
				return err
			}
		}
		c.hub.Apply(o.Table, c.files)
		if o.Retire {
			c.keepOnly(ctx, nil, idleGrace)
			retire()
		} else if o.Table != nil {
			c.keepOnly(ctx, o.Ports, 0)
			if err := c.open(o.Ports); err != nil {
				return err
			}
		} else {
			c.flush() // see proxy.Hub.Flush
		}
		c.send(event{Seq: o.Seq, Busy: c.hub.Busy()})
	}
}

func (c *child) keepOnly(ctx context.Context, ports []port, grace time.Duration) {
	for id, s := range c.servers {
		if !slices.ContainsFunc(ports, func(p port) bool { return p.ID == id }) {
			delete(c.servers, id)
			s.Close()
			c.draining.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, drainLimit)
				defer cancel()
				s.Drain(ctx, grace)
			})
		}
	}
}

func (c *child) open(ports []port) error {
	for _, p := range ports {
		if c.servers[p.ID] == nil {
			listener, err := c.receiveListener()
			if err != nil {
				return fmt.Errorf("receive the listener of %s: %w", p.Name, err)
			}
			c.servers[p.ID] = c.hub.Serve(listener, p.Name, c.SecurePort)
		}
	}
	return nil
}

func (c *child) receiveListener() (net.Listener, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := c.events.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return nil, err
	}
	messages, err := unix.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) != 1 {
		return nil, errors.Join(err, syscall.EMFILE)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fds[0]), "listener")
	defer f.Close()
	return net.FileListener(f)
}

func (c *child) send(e event) {
	text, _ := json.Marshal(e)  // strings and numbers
	_, _ = c.events.Write(text) // obey learns that the keeper is gone
}

func (c *child) sendUsage() {
	for range c.hub.Used() {
		c.flush()
		<-time.After(usageEvery)
	}
}

// flush sends the counts and the records that wait.
func (c *child) flush() {
	c.flushing.Lock()
	defer c.flushing.Unlock()
	for _, u := range slices.Concat(c.hub.TakeUsage(), c.hub.TakeRecords(), c.hub.TakeVisits()) {
		c.send(event{Usage: &u})
	}
}
