// This file runs two kinds of Forgeyard agents for the benchmarks. A "bare" agent only speaks the wire
// protocol. A "whole" agent also keeps a journal, job directories and logs.

package peers

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/runner/runnertest"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// bare connects n minimal in-memory agents, which accept every offer and complete it as soon as it starts. Like River's
// no-op workers they store nothing, so the benchmark measures only leasing and completing.
func (p *plane) bare(b *testing.B, n, slots int) (stop func()) {
	b.Helper()
	net := p.network()
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for i := range n {
		id := fmt.Sprintf("bare-%03d", i)
		link, err := net.Dialer(id).Dial(ctx, "daemon")
		require.NoError(b, err)
		require.NoError(b, link.Send(ctx, runner.Message{Hello: &runner.Hello{Protocol: runner.ProtocolVersion, Session: id, Slots: slots}}))
		out := make(chan runner.Message, 4*slots) // a lease has at most two messages in flight
		all.Go(func() { speak(ctx, link, out) })
		all.Go(func() { answer(ctx, link, out) })
	}
	p.linked(b, n)
	return func() {
		cancel()
		net.Close()
		all.Wait()
	}
}

// network returns an in-memory network on which agents can connect to the test's daemon.
func (p *plane) network() *runnertest.Network {
	net := runnertest.NewNetwork()
	net.Start("daemon", p.sessions)
	return net
}

func speak(ctx context.Context, link runner.Link, out <-chan runner.Message) {
	beat := time.NewTicker(5 * time.Second)
	defer beat.Stop()
	for seq := uint64(1); ; {
		var m runner.Message
		select {
		case <-ctx.Done():
			return
		case m = <-out:
		case <-beat.C:
			seq++
			m.Beat = &runner.Beat{Seq: seq}
		}
		if link.Send(ctx, m) != nil {
			return
		}
	}
}

func answer(ctx context.Context, link runner.Link, out chan<- runner.Message) {
	code := 0
	for {
		m, err := link.Receive(ctx)
		switch {
		case err != nil:
			return
		case m.Offer != nil:
			out <- runner.Message{Answer: &runner.Answer{Lease: m.Offer.Lease, Verdict: runner.Accepted}}
		case m.Start != nil && m.Start.Granted:
			out <- runner.Message{Complete: &runner.Complete{Lease: m.Start.Lease, Outcome: model.Succeeded, ExitCode: &code}}
		}
	}
}

// nothingToDo is an executor that starts no process.
func nothingToDo(context.Context, runner.Task, io.Writer) runner.Exit {
	code := 0
	return runner.Exit{Code: &code}
}

// whole starts n real agents in this process, and returns a function that stops them. For each agent
// ID, the `how` callback supplies the dialer and the daemon's address.
func (p *plane) whole(b *testing.B, n, slots int, how func(id string) (runner.Dialer, string)) (stop func()) {
	b.Helper()
	dir, err := os.MkdirTemp("/tmp", "fyagents")
	require.NoError(b, err)
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for i := range n {
		id := fmt.Sprintf("agent-%03d", i)
		dialer, addr := how(id)
		a, err := runner.NewAgent(runner.AgentConfig{
			Endpoints: []string{addr}, Dialer: dialer, Dir: dir + "/" + id, Slots: slots, Executor: runner.ExecutorFunc(nothingToDo),
		})
		require.NoError(b, err)
		all.Go(func() {
			if err := a.Run(ctx); err != nil {
				b.Error(err)
			}
		})
	}
	p.linked(b, n)
	return func() {
		cancel()
		all.Wait()
		require.NoError(b, os.RemoveAll(dir))
	}
}

// inMemory runs n real agents that connect over an in-memory network.
func (p *plane) inMemory(b *testing.B, n, slots int) (stop func()) {
	net := p.network()
	quit := p.whole(b, n, slots, func(id string) (runner.Dialer, string) { return net.Dialer(id), "daemon" })
	return func() { quit(); net.Close() }
}

// overQUIC starts n real agents, and connects them to the daemon over QUIC on loopback. Each agent has its own certificate and socket.
func (p *plane) overQUIC(b *testing.B, n, slots int) (stop func()) {
	ca, err := pki.NewAuthority("", pki.AuthorityOptions{})
	require.NoError(b, err)
	serves := runnertest.Endpoint(b, ca, pki.Node(ca.Cluster(), cluster.NewNodeID()), pki.KindAgent)
	runner.Attach(serves, p.sessions)
	ctx, cancel := context.WithCancel(context.Background())
	var daemon sync.WaitGroup
	daemon.Go(func() { _ = p.sessions.Run(ctx) }) // Run always returns nil
	quit := p.whole(b, n, slots, func(id string) (runner.Dialer, string) {
		return runner.QUIC{Endpoint: runnertest.Endpoint(b, ca, pki.Subject{Cluster: ca.Cluster(), Kind: pki.KindAgent, ID: id}, "")}, serves.Addr().String()
	})
	return func() {
		quit()
		_ = serves.Close() // Closing the endpoint closes every connection. The agents have stopped by now.
		cancel()
		daemon.Wait()
	}
}
