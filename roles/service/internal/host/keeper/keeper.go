// Package keeper runs the services of one host as orders tell it to, and keeps them running without a control plane.
// DESIGN.md explains how.
//
// This file starts and stops the keeper.
package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/domains"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/readiness"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/revisions"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Keep runs a keeper, which accepts connections from the host's link process on listener. When ctx is done
// or cfg.Stop is closed, it drains and stops the services, and closes listener. The caller must ensure
// that no other keeper uses the same folder, and that no earlier keeper has left a process running.
func Keep(ctx context.Context, cfg Config, listener net.Listener) error {
	cfg.Ports = cmp.Or(cfg.Ports, wire.UsualPorts())
	h := &host{
		Config: cfg, link: uplink.New(), ports: &ports.Host{Network: cfg.Machine, Bind: cfg.Bind},
		listeners: &domains.Listeners{
			Proxy: cfg.Proxy, Network: cfg.Machine, Bind: cfg.Bind, Ports: cfg.Ports, Logger: cfg.Logger,
		},
		readiness: readiness.NewMonitor(cfg.Proxy, cfg.Logger),
	}
	defer h.readiness.Close()
	if s := cfg.Succession; s != nil && s.Inherited() != nil {
		h.inherited = process.NewInherited(s.Inherited(), s)
	}
	h.addresses = newAddresses(h)
	ctx, cancel := context.WithCancel(ctx)
	h.lookups = revisions.StartLookups(ctx, filepath.Join(cfg.Dir, "lookups"), cfg.Machine, cfg.Logger)
	defer h.lookups.Wait()
	all := &environments{life: ctx, host: h, byName: map[string]*environment{}}
	var work sync.WaitGroup
	defer all.loops.Wait()
	defer work.Wait() // Wait for the link's sessions before waiting for the environments' event loops, because a session can start a new loop.
	defer cancel()
	work.Go(func() { <-ctx.Done(); _ = listener.Close() })

	if err := all.startStored(); err != nil {
		return err
	}
	// This comes after the stored environments are expected, or it would open the shared ports before they answer.
	var err error
	if h.directory, err = domains.OpenDirectory(cfg.Dir, h.listeners, cfg.Logger); err != nil {
		return err
	}
	work.Go(func() { h.directory.WatchReach(ctx, cfg.Dial, h.readiness.SetUnreached) })
	work.Go(func() { all.followRefusals(ctx) })
	replaceable, forbidReplacing := context.WithCancel(ctx)
	defer forbidReplacing()
	if cfg.Succession != nil {
		work.Go(func() { replacer{cfg.Succession, all, cfg.Logger, &h.drills}.run(replaceable, cfg.Replace) })
	}
	work.Go(func() {
		select {
		case <-ctx.Done():
		case <-cfg.Stop:
			forbidReplacing() // Allow no upgrade during a shutdown, because the new binary would not know that it should stop.
			h.leaveBalancer(ctx)
			cancel()
		}
	})
	searching := make(chan struct{}, maxSearches)
	for {
		conn, err := listener.Accept()
		switch {
		case err == nil:
			work.Go(func() { server{h, all, searching}.serve(ctx, conn) })
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept connections on the keeper's socket: %w", err)
		default: // Retry after any other error, such as running out of file descriptors, because returning would stop the services.
			cfg.Logger.Warn("cannot accept a connection from the host's link process", "err", err)
			_ = backoff.Sleep(ctx, time.Second) // after a cancellation, the next Accept fails and stops the loop
		}
	}
}
