// This file starts the proxy's process.

package proxy

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/inherit"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

func init() { childmode.Proxy.Enter(runProxy) }

// runProxy is the entry point of the proxy process. It runs before main, so the proxy reads no configuration, and a program that embeds the keeper needs no
// subcommand for it.
func runProxy() int {
	if err := serve(os.Getenv(childmode.ProxyVariable)); err != nil {
		fmt.Fprintln(os.Stderr, "the proxy has failed:", err)
		return 1
	}
	return 0
}

func serve(text string) error {
	signal.Ignore(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP) // ignore signals, because the keeper must drain the services first
	// Collect garbage less often. The live heap is only a few megabytes, so by default the collector would run many times a second under load.
	debug.SetGCPercent(400)
	var settings routes.Settings
	if err := json.Unmarshal([]byte(text), &settings); err != nil {
		return err
	}
	files, err := os.OpenRoot(settings.Files) // open the folder before changing the user, who may be unable to enter its parents
	if err != nil {
		return err
	}
	if err := becomeUser(settings.User); err != nil {
		return fmt.Errorf("become the user %d: %w", settings.User, err)
	}
	events, err := inherit.UnixConn(routes.EventsFD)
	if err != nil {
		return err
	}
	// The trusted load balancers are not set here. They arrive in the keeper's first message, before any port is open.
	p := New(Config{Files: files, SecurePort: settings.SecurePort})
	open := func(port routes.PortName) (Server, error) {
		listener, err := receiveListener(events)
		if err != nil {
			return nil, err
		}
		return p.Serve(listener, port), nil
	}
	return (&Session{Proxy: p, Orders: os.NewFile(routes.OrdersFD, "orders"), Events: events, Open: open}).Run()
}

func becomeUser(id int) error {
	if id == 0 {
		return nil
	}
	// Drop root. As a side effect, Linux then forbids other processes of that user to trace the proxy.
	return errors.Join(syscall.Setgroups(nil), syscall.Setgid(id), syscall.Setuid(id))
}

func receiveListener(events *net.UnixConn) (net.Listener, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := events.ReadMsgUnix(make([]byte, 1), control)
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
