// Package keeper runs the services of one host as orders tell it to, and keeps them running without a control plane.
// DESIGN.md explains how.
//
// This file: the keeper's life, and its environments.
package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Config is what a keeper needs. The first three fields, Machine and Logger are required.
type Config struct {
	Host    string     // its name
	Dir     string     // absolute
	Secrets string     // holds PROJECT/NAME/SECRET
	Bind    string     // the IP address of public ports whose `listen` names none
	Ports   wire.Ports // of domains; zero: the usual ones
	Proxy   *proxy.Hub // nil: one that serves in this process
	Machine Machine
	Logger  *slog.Logger
	// Succession replaces the keeper's binary after each value from Replace. Both may be nil.
	Succession Succession
	Replace    <-chan os.Signal
}

// askAtBoot is how long a keeper waits for orders before it starts the last finalized revisions.
const askAtBoot = 5 * time.Second

var environmentName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,63}/[a-z0-9][a-z0-9._-]{0,63}$`)

type keeper struct {
	Config
	link  *uplink.Link
	tasks sync.WaitGroup
	doors doors

	mu           sync.Mutex
	environments map[string]*environment
	awaited      map[string]string // by environment: the public address that its decision needs, and that is taken
	healthy      []string          // the keys of the units that the last binary has left healthy, until they are adopted
}

// Keep runs a keeper, which the link reaches through listener. When ctx ends it drains and stops the services, and
// closes listener. No other keeper may use the folder, and no process of an earlier one may be left.
func Keep(ctx context.Context, cfg Config, listener net.Listener) error {
	k := &keeper{Config: cfg, link: uplink.New(), environments: map[string]*environment{}, awaited: map[string]string{}}
	k.Ports, k.Proxy = cmp.Or(cfg.Ports, wire.UsualPorts()), cmp.Or(cfg.Proxy, proxy.NewHub(proxy.Trust{}, nil))
	k.doors.open = map[proxy.Door]Port{}
	if k.isSuccessor() {
		k.healthy = slices.Clone(k.Succession.Inherited())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer k.tasks.Wait()
	defer cancel()
	k.tasks.Go(func() { <-ctx.Done(); _ = listener.Close() })

	states, err := fs.Glob(os.DirFS(k.environmentsDir()), "*/*/"+stateFile)
	if err != nil {
		return err
	}
	for _, file := range states {
		if name := path.Dir(file); environmentName.MatchString(name) {
			k.environment(ctx, name)
		}
	}
	if k.Succession != nil {
		k.tasks.Go(func() { k.replaceOn(ctx, k.Replace) })
	}
	for {
		conn, err := listener.Accept()
		switch {
		case err == nil:
			k.tasks.Go(func() { k.serve(ctx, conn) })
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("the keeper's socket: %w", err)
		default: // out of file descriptors, for example, which must not end the services
			k.Logger.Warn("cannot accept the link's connection", "err", err)
			_ = backoff.Sleep(ctx, time.Second) // the next Accept tells of the end
		}
	}
}

func (k *keeper) environmentsDir() string { return filepath.Join(k.Dir, "environments") }

func (k *keeper) folder(name string) folder { return folder(filepath.Join(k.environmentsDir(), name)) }

// environment returns the environment of a valid name, and starts its loop if it is new.
func (k *keeper) environment(ctx context.Context, name string) *environment {
	k.mu.Lock()
	defer k.mu.Unlock()
	e := k.environments[name]
	if e == nil {
		e = newEnvironment(ctx, k, name)
		k.environments[name] = e
		k.tasks.Go(e.run)
	}
	return e
}

func (k *keeper) all() []*environment {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Values(k.environments))
}

// stopAsking tells each environment that the daemon has sent all its orders.
func (k *keeper) stopAsking() {
	for _, e := range k.all() {
		e.post(func() { e.heard = true })
	}
}

// signal wakes the reader of a channel that has room for one value.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
