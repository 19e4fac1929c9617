// This file runs the hosts of a fleet. Each has a keeper process and a link process.

package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/forgeyard/forgeyard/transport/pki"
)

// Host is a machine for services. It has a loopback address of its own, so all hosts can listen on one port.
type Host struct {
	Name    string
	Address netip.Addr // address of the host's public ports
	Link    *HostProcess
	Keeper  *HostProcess // the keeper process; killing it kills the services, and pausing it leaves its proxy running

	fleet *Fleet
	dir   string
}

// HostProcess is one of a host's two processes. A killed one can be started again.
type HostProcess struct {
	host *Host
	name string
	args []string
	env  []string

	mu   sync.Mutex
	proc *Process
}

func (f *Fleet) newHost(i int) (*Host, error) {
	name := fmt.Sprintf("host-%d", i+1)
	h := &Host{Name: name, Address: netip.AddrFrom4([4]byte{127, 0, 0, byte(11 + i)}), fleet: f, dir: f.path(name)}
	tls := filepath.Join(h.dir, "tls")
	if err := errors.Join(os.MkdirAll(h.dir, 0o700), f.issue(pki.KindHost, name, tls, "host")); err != nil {
		return nil, err
	}
	var endpoints []string
	for _, n := range f.Nodes() {
		front, err := f.frontFor(n, name)
		if err != nil {
			return nil, err
		}
		endpoints = append(endpoints, front.String())
	}
	h.Keeper = &HostProcess{host: h, name: "keeper", args: []string{"host", "keep", "--dir", h.Dir(), "--name", name, "--bind", h.Address.String()}}
	h.Keeper.args, h.Keeper.env = append(h.Keeper.args, f.opts.KeeperFlags...), f.opts.KeeperEnv
	if f.opts.HTTPSPort != 0 {
		h.Keeper.args = append(h.Keeper.args, fmt.Sprint("--http-port=", f.opts.HTTPPort), fmt.Sprint("--https-port=", f.opts.HTTPSPort))
	}
	h.Link = &HostProcess{host: h, name: "link", args: []string{
		"host", "run", "--dir", h.Dir(), "--endpoints", strings.Join(endpoints, ","),
		"--ca", filepath.Join(tls, "ca.crt"), "--cert", filepath.Join(tls, "host.crt"), "--key", filepath.Join(tls, "host.key"),
	}}
	return h, nil
}

func (f *Fleet) startHosts(context.Context) error {
	for i := range f.opts.Hosts {
		h, err := f.newHost(i)
		if err != nil {
			return err
		}
		f.mu.Lock()
		f.hosts = append(f.hosts, h)
		f.mu.Unlock()
		if err := errors.Join(h.Keeper.Start(), h.Link.Start()); err != nil {
			return err
		}
		f.progress(h.Name, "started", h.Address.String())
	}
	return nil
}

// Hosts returns the hosts: host-1, host-2, and so on.
func (f *Fleet) Hosts() []*Host {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.hosts)
}

// HTTPSPort is where the host serves domains with a certificate.
func (h *Host) HTTPSPort() uint16 { return cmp.Or(h.fleet.opts.HTTPSPort, 443) }

// Dir is the keeper's folder.
func (h *Host) Dir() string { return filepath.Join(h.dir, "data") }

// SecretsDir returns the host's folder of secret files. Their paths in it have the form PROJECT/NAME/SECRET.
func (h *Host) SecretsDir() string { return filepath.Join(h.Dir(), "secrets") }

// Partition cuts the host off from all daemons. Its public ports stay reachable.
func (h *Host) Partition() { h.fleet.eachRoute(h.Name, h.fleet.relay.Cut) }

// Heal restores the host's links.
func (h *Host) Heal() { h.fleet.eachRoute(h.Name, h.fleet.relay.Heal) }

// IsCut reports whether the host reaches no daemon.
func (h *Host) IsCut() bool {
	return !slices.ContainsFunc(h.fleet.Nodes(), func(n *Node) bool { return !h.fleet.relay.cutBetween(n.Name, h.Name) })
}

// Kill kills the host's link and keeper processes, and with them its services, as a power cut would.
func (h *Host) Kill() error { return errors.Join(h.Link.Kill(), h.Keeper.Kill()) }

// Pause suspends the host's link and keeper processes.
func (h *Host) Pause(ctx context.Context) error {
	return errors.Join(h.Link.Pause(ctx), h.Keeper.Pause(ctx))
}

// Resume wakes or starts both processes.
func (h *Host) Resume() error { return errors.Join(h.Keeper.Resume(), h.Link.Resume()) }

// Start runs the process.
func (p *HostProcess) Start() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	name, opts := p.host.Name+" "+p.name, p.host.fleet.opts
	if p.proc != nil && p.proc.Running() {
		return fmt.Errorf("%s already runs (pid %d)", name, p.proc.PID())
	}
	proc, err := StartProcess(name, opts.Binary, p.args, slices.Concat(opts.Env, p.env), p.host.dir, p.LogFile())
	if err == nil {
		p.proc = proc
	}
	return err
}

func (p *HostProcess) process() *Process {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.proc
}

// LogFile is where the process's own output goes.
func (p *HostProcess) LogFile() string { return filepath.Join(p.host.dir, p.name+".log") }

// PID is the process's id; 0 if it is dead.
func (p *HostProcess) PID() int {
	if proc := p.process(); proc.Running() {
		return proc.PID()
	}
	return 0
}

// State is "running", "paused" or "dead".
func (p *HostProcess) State() string {
	switch state, err := procState(p.PID()); {
	case err != nil:
		return "dead"
	case state == 'T':
		return "paused"
	}
	return "running"
}

// Kill ends the process with SIGKILL.
func (p *HostProcess) Kill() error { return p.process().Kill() }

// Pause stops the process with SIGSTOP and returns once the kernel reports it stopped.
func (p *HostProcess) Pause(ctx context.Context) error {
	if err := p.process().Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return p.process().WaitPaused(ctx)
}

// Resume wakes a paused process, or starts a dead one.
func (p *HostProcess) Resume() error {
	if !p.process().Running() {
		return p.Start()
	}
	return p.process().Signal(syscall.SIGCONT)
}
