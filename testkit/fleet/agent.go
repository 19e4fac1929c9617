// This file runs the agents of a fleet.

package fleet

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/testkit/journal"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// agentNice is the nice value of agents and their jobs.
const agentNice = 10

// agentParty is the name that the network relay uses for agents that the test fleet did not start. They all connect
// through a daemon's regular agent port. The fleet's own agents each have a relay port, so the relay knows their names.
const agentParty = "agents"

// Agent is one agent process, which can be started again after it was killed. Its name is also one of its labels.
type Agent struct {
	Name string

	dir, binary string
	args, env   []string

	mu   sync.Mutex
	proc *Process
}

func (f *Fleet) newAgent(name string) (*Agent, error) {
	a := &Agent{Name: name, dir: f.path(name), binary: f.opts.Binary, env: f.opts.Env}
	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return nil, err
	}
	tls := filepath.Join(a.dir, "tls")
	if err := f.issue(pki.KindAgent, name, tls, name); err != nil {
		return nil, err
	}
	var endpoints []string
	for _, n := range f.nodes {
		front, err := f.frontFor(n, name)
		if err != nil {
			return nil, err
		}
		endpoints = append(endpoints, front.String())
	}
	a.args = []string{
		"agent", "--endpoints", strings.Join(endpoints, ","), "--dir", filepath.Join(a.dir, "data"), "--slots", strconv.Itoa(f.opts.Slots), "--grace", "1s", "--label", name, "--label", runtime.GOOS,
		"--ca", filepath.Join(tls, "ca.crt"), "--cert", filepath.Join(tls, name+".crt"), "--key", filepath.Join(tls, name+".key"),
	}
	return a, nil
}

// Start runs the agent.
func (a *Agent) Start() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.proc != nil && a.proc.Running() {
		return fmt.Errorf("%s already runs (pid %d)", a.Name, a.proc.PID())
	}
	p, err := StartProcess(a.Name, a.binary, a.args, a.env, a.dir, a.LogFile())
	if err != nil {
		return err
	}
	a.proc = p
	// Lower the agent's priority. Its jobs share this machine with the daemons, and a build that uses every core must not make their timers late.
	if err := syscall.Setpriority(syscall.PRIO_PGRP, p.PID(), agentNice); err != nil {
		return fmt.Errorf("%s: lower its priority: %w", a.Name, err)
	}
	return nil
}

func (a *Agent) process() *Process {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.proc
}

// PID is the agent's process id.
func (a *Agent) PID() int { return a.process().PID() }

// Kill ends the agent with SIGKILL.
func (a *Agent) Kill() error { return a.process().Kill() }

// Pause stops the agent with SIGSTOP and returns once the kernel reports it stopped.
func (a *Agent) Pause(ctx context.Context) error {
	if err := a.process().Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return a.process().WaitPaused(ctx)
}

// Resume wakes a paused agent.
func (a *Agent) Resume() error { return a.process().Signal(syscall.SIGCONT) }

// LogFile is where the agent's output goes.
func (a *Agent) LogFile() string { return filepath.Join(a.dir, "agent.log") }

func (f *Fleet) startAgents(context.Context) error {
	for i := range f.opts.Agents {
		if err := f.startAgent(indexed("agent-", i)); err != nil {
			return err
		}
	}
	return nil
}

func (f *Fleet) startAgent(name string) error {
	a, err := f.newAgent(name)
	if err != nil {
		return err
	}
	if err := a.Start(); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.agents = append(f.agents, a)
	return nil
}

// CutAgent partitions an agent from all daemons.
func (f *Fleet) CutAgent(name string) { f.eachRoute(name, f.relay.Cut) }

// HealAgent restores all links of an agent.
func (f *Fleet) HealAgent(name string) { f.eachRoute(name, f.relay.Heal) }

func (f *Fleet) eachRoute(agent string, do func(a, b string)) {
	for _, n := range f.Nodes() {
		do(n.Name, agent)
	}
}

// Journal reads the agent's record of the jobs that it started and finished; see journal.Read. The agent must be
// stopped, paused or idle.
func (a *Agent) Journal() ([]runner.Entry, error) { return journal.Read(filepath.Join(a.dir, "data")) }
