// This file tracks the supervisors of long-running processes. When the keeper is upgraded, its new binary takes these supervisors over.

package machine

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
)

// running tracks every call of Run that has not returned.
type running struct {
	mu        sync.Mutex
	runs      int
	lasting   map[string]*supervised // the running supervisors, by Command.Key
	inherited map[string]*supervised // inherited holds the processes left by the keeper's previous binary, until a call to Run adopts them.
	// yielding has a function for each helper that an upgrade may end. It returns once that has exited.
	yielding map[*func()]bool
}

// identity describes a supervisor process, so that an upgraded keeper can adopt it. The process's pipes are passed separately.
type identity struct {
	PID       int    `json:"pid"`
	Mark      string `json:"mark"`
	Port      int    `json:"port"`
	Container string `json:"container,omitempty"`
}

type supervised struct {
	identity
	orders, reports, output *os.File
	secrets                 map[string]string // the secret values with which the command was started
	insidePort              int               // the port inside the container
	insidePID               atomic.Int64      // the pid of a container's first process, once it is known
}

func (s *supervised) process() *os.Process {
	p, _ := os.FindProcess(s.PID) // FindProcess never fails on Linux.
	return p
}

// enter registers a call of Run, which counts as in progress until "leave" is called. After an upgrade, the previous
// keeper may have left a supervisor running under this key. enter returns that supervisor, and the caller must adopt it.
func (r *running) enter(key string) (inherited *supervised, leave func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runs++
	inherited = r.inherited[key]
	delete(r.inherited, key)
	return inherited, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.runs--
	}
}

// enterYielding is like enter for a helper that an upgrade ends, by cancelling the returned context.
func (r *running) enterYielding(ctx context.Context) (_ context.Context, leave func()) {
	ctx, cancel := context.WithCancel(ctx)
	exited := make(chan struct{})
	stop := new(func() { cancel(); <-exited })
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.yielding == nil {
		r.yielding = map[*func()]bool{}
	}
	r.yielding[stop] = true
	return ctx, func() {
		cancel()
		close(exited)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.yielding, stop)
	}
}

// containerAt returns the container whose port is published at an address, or nil.
func (r *running) containerAt(address string) *supervised {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.lasting {
		if s.Container != "" && address == "127.0.0.1:"+strconv.Itoa(s.Port) {
			return s
		}
	}
	return nil
}

func (r *running) set(key string, s *supervised) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lasting[key] = s
	if s == nil {
		delete(r.lasting, key)
	}
}

// runLasting starts a long-running command (one with a Key). The keeper creates the output pipe
// itself, so that the pipe can be handed over when the keeper is upgraded.
func (m *Machine) runLasting(ctx context.Context, c process.Command, task supervisor.Task, id identity) error {
	output, theirs, err := os.Pipe()
	if err != nil {
		return err
	}
	cmd, orders, reports, err := startSupervisor(theirs, nil)
	_ = theirs.Close()
	if err != nil {
		_ = output.Close()
		return notSupervised(err)
	}
	id.PID = cmd.Process.Pid
	defer m.measure(c, id.PID, id.Container, false)()
	id.Port, _ = strconv.Atoi(c.Env["PORT"]) // the keeper set PORT itself, so it is a number
	s := &supervised{identity: id, orders: orders, reports: reports, output: output, insidePort: cmp.Or(c.ImagePort, c.Publish)}
	s.secrets = secretsOf(c)
	_ = json.NewEncoder(orders).Encode(supervisor.Order{Begin: &task}) // The error is ignored: if the supervisor has died, Wait reports how.
	return m.follow(ctx, c, s, cmd.Process)
}

// adopt takes over a running process that the keeper started before its own binary was replaced.
func (m *Machine) adopt(ctx context.Context, c process.Command, user account, s *supervised) error {
	s.insidePort, s.secrets = cmp.Or(c.ImagePort, c.Publish), secretsOf(c)
	m.running.set(c.Key, s)
	c.Started()
	defer m.watchNetwork(c, s.Container)()
	defer m.measure(c, s.PID, s.Container, true)()
	if s.Container == "" {
		return m.follow(ctx, c, s, s.process())
	}
	m.warnOfUnwatchedFiles(ctx, c, s.Container)
	explain := m.diagnose(c, user, s.Container)
	err := explain(m.follow(ctx, c, s, s.process()))
	r, failed := m.containers.runtime()
	if failed == nil {
		failed = r.Remove(s.Container)
	}
	if failed != nil {
		m.log.Warn("cannot remove a container", "name", s.Container, "err", failed)
	}
	_ = m.containers.discard(s.Container) // The error is ignored, because the next keeper tries the removal again.
	return err
}

// follow copies the supervisor's output to c.Output. It returns once the supervisor has exited and the output has been copied.
func (m *Machine) follow(ctx context.Context, c process.Command, s *supervised, p *os.Process) error {
	defer s.orders.Close()
	defer s.reports.Close()
	defer s.output.Close()
	var copying sync.WaitGroup
	copying.Go(func() { _, _ = io.Copy(c.Output, s.output) })
	defer copying.Wait()
	// Limit the final read, because a process outside the supervisor's tree may hold the output pipe open.
	defer func() { _ = s.output.SetReadDeadline(time.Now().Add(time.Second)) }()

	ended := make(chan struct{})
	defer close(ended)
	defer stopWith(ctx, s.orders, p, c.Grace, ended)()
	end := readReports(s.reports, func() {
		m.running.set(c.Key, s)
		if s.Container != "" {
			m.containers.awaitStart(ctx, s.Container)
		}
		c.Started()
	})
	m.running.set(c.Key, nil)
	return outcome(c, end, s.Mark, p, func() error {
		state, err := p.Wait()
		if err == nil && !state.Success() {
			err = &exec.ExitError{ProcessState: state}
		}
		return err
	})
}
