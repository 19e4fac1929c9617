// This file implements the simulated machine of one boot, and its processes.

package hosttest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/copies"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/probe"
	hostprocess "github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const versionHeader = "Version"

type machine struct {
	host   *Host
	socket *socket
	front  *front.Front
	system *system
	off    chan struct{} // closed when the power is cut

	mu        sync.Mutex
	lastPort  int
	processes map[string]*process // by private address
}

func newMachine(h *Host) *machine {
	m := &machine{
		host: h, off: make(chan struct{}), processes: map[string]*process{},
		socket: newSocket(h.hidden),
	}
	m.system = &system{
		files: filepath.Join(h.cfg.Dir, "environments"), transport: m, host: h, addresses: map[int]string{},
	}
	m.front = front.New(m.system, h.cfg.Logger)
	return m
}

// program is the parsed argv of a simulated process. It maps each word to the value after its "=".
type program map[string]string

func parse(argv []string, host string) program {
	p := program{}
	for _, word := range argv {
		name, value, _ := strings.Cut(word, "=")
		p[name] = value
	}
	if only, limited := p["only-on"]; limited && only != host {
		if p.has("serve") {
			return program{"serve": ""}
		}
		return program{"true": ""}
	}
	return p
}

func (p program) has(word string) bool { _, ok := p[word]; return ok }

// after returns a timer channel for one of the fake program's arguments. For example, if the program has the
// argument take=2s, after("take") fires after two seconds. Without such an argument, the channel never fires.
func (p program) after(word string) <-chan time.Time {
	if d, err := time.ParseDuration(p[word]); err == nil {
		return time.After(d)
	}
	return nil
}

type process struct {
	env map[string]string
	program
	environment, version string
	name                 string
	listensAt            time.Time
	kill                 func()
	gone                 chan struct{}
	frozen               atomic.Bool
}

var errExit1, errKilled = hostprocess.ExitError{Code: 1}, hostprocess.ExitError{Code: 137, Signal: "killed"}

func (m *machine) Run(ctx context.Context, c hostprocess.Command) error {
	if i := slices.Index(c.Argv, dumps.ClientName); i >= 0 { // That script only runs its arguments.
		c.Argv = c.Argv[i+1:]
	}
	if isDatabaseScript(c) {
		return databaseScript{c, m.off}.run(ctx)
	}
	if len(c.Argv) == 0 {
		return errors.New("start: a simulated image has no command")
	}
	if step, isRefill := strings.CutPrefix(c.Argv[len(c.Argv)-1], copies.CommandPrefix); isRefill {
		m.host.refillSteps.Store(c.Env["FORGEYARD_ENVIRONMENT"]+" "+step, true)
		c.Argv = []string{"true"}
	}
	if !slices.Contains([]string{"serve", "true", "false"}, c.Argv[0]) {
		return fmt.Errorf("start: %q: executable file not found", c.Argv[0])
	}
	killed, kill := context.WithCancel(context.Background())
	defer kill()
	p := &process{
		program: parse(c.Argv, m.host.Name), environment: c.Env["FORGEYARD_ENVIRONMENT"], version: c.Env["FORGEYARD_VERSION"],
		name: c.Name, env: c.Env, kill: kill, gone: make(chan struct{}),
	}
	defer close(p.gone)
	if name, limited := p.program["only-with"]; limited && c.Env[name] == "" {
		p.program = program{c.Argv[0]: ""}
	}
	take, _ := time.ParseDuration(p.program["take"])
	p.listensAt = time.Now().Add(take)
	if c.Attached != nil {
		c.Output = c.Attached.Output
	}
	if c.Image != nil {
		c.Env["IMAGE_DIGEST"] = c.Image.Digest
	}
	if name := p.program["blocked"]; c.Env[strings.ToUpper(name)+"_HOST"] != "" && c.Blocked != nil {
		c.Blocked(wire.Blocked+" of "+name, true)
	}
	if folder := p.program["declares"]; folder != "" && c.Warn != nil {
		wire.WarnOfUnkeptVolumes(c.Service, map[string]struct{}{folder: {}}, c.Warn)
		if p.has("writes-there") {
			c.Warn(wire.WarnUnkeptChanged, wire.UnkeptChanged)
		}
	}
	_, _ = fmt.Fprintf(c.Output, "%s: started %s\n", strings.Join(c.Argv, " "), p.version)
	if name := p.program["print"]; name != "" {
		_, _ = fmt.Fprintf(c.Output, "%s=%s\n", name, c.Env[name])
	}
	if p.has("exit-at-start") || strings.HasPrefix(c.Env[p.program["reject"]], "wrong") {
		return errExit1
	}
	if err := prepareVolumes(c, p.program); err != nil {
		return err
	}
	if c.Ready != nil { // A drill's process has no port.
		if !p.has("never-healthy") {
			defer time.AfterFunc(take, c.Ready).Stop()
		}
	} else if c.Purpose == hostprocess.Run {
		defer m.add("127.0.0.1:"+c.Env["PORT"], p)()
	} else {
		m.host.mu.Lock()
		m.host.ran = append(m.host.ran, fmt.Sprintf("%s %s %s", c.Purpose, p.environment, p.version))
		m.host.mu.Unlock()
	}
	if c.Purpose == hostprocess.Before {
		m.host.countBefore(p.environment, 1)
		defer m.host.countBefore(p.environment, -1)
		if migrate := m.host.migrate.Load(); migrate != nil {
			(*migrate)(p.environment, p.version)
		}
	}
	if c.Purpose == hostprocess.Task {
		m.host.countBefore(tasksOf(p.environment), 1)
		defer m.host.countBefore(tasksOf(p.environment), -1)
	}
	c.Started()

	var finished, grace <-chan time.Time
	if !p.has("serve") {
		finished = time.After(take)
	}
	for sigterm, dies := ctx.Done(), p.after("die-after"); ; {
		select {
		case <-sigterm:
			if !p.has("ignore-sigterm") {
				return errors.New("ended by a signal (terminated)")
			}
			sigterm, grace = nil, time.After(c.Grace)
			continue
		case <-finished:
			if p.has("false") {
				return errExit1
			}
			return nil
		case <-dies:
			return errExit1
		case <-grace:
			if c.Killed != nil {
				c.Killed()
			}
		case <-killed.Done():
		case <-m.off:
		}
		return errKilled
	}
}

func (m *machine) add(address string, p *process) (remove func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.processes[address] = p
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.processes, address)
	}
}

func (m *machine) processesOf(environment string) (found []*process) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.processes {
		if p.environment == environment {
			found = append(found, p)
		}
	}
	return found
}

func (m *machine) listener(address string) (*process, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.processes[address]; p != nil && p.has("serve") && !time.Now().Before(p.listensAt) {
		return p, nil
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
}

func (m *machine) Connect(_ context.Context, address string) error {
	p, err := m.listener(address)
	if err == nil && p.has("never-healthy") {
		return syscall.ECONNREFUSED
	}
	return err
}

func (m *machine) Ping(ctx context.Context, address string) error {
	if p, err := m.listener(address); err == nil && p.frozen.Load() {
		<-ctx.Done()
		return probe.ErrNotClosed
	}
	return m.Connect(ctx, address)
}

func (m *machine) CheckRoute(context.Context, string) error { return nil }

// Freeze makes the running processes of an environment answer nothing until they are restarted.
func (h *Host) Freeze(environment string) {
	for _, p := range h.booted().processesOf(environment) {
		p.frozen.Store(true)
	}
}

func (m *machine) Transport(model.Protocol) http.RoundTripper { return m }

func (m *machine) RoundTrip(req *http.Request) (*http.Response, error) {
	p, err := m.listener(req.URL.Host)
	if err != nil {
		return nil, err
	}
	w := httptest.NewRecorder()
	w.Header().Set(versionHeader, p.version)
	switch isProbe := req.UserAgent() == "forgeyard-health"; {
	case p.frozen.Load():
		select {
		case <-req.Context().Done():
			return nil, req.Context().Err()
		case <-p.gone:
			return nil, syscall.ECONNRESET
		}
	case !strings.HasPrefix(req.Host, p.program["host"]):
		w.WriteHeader(http.StatusBadRequest)
	case p.has("login") && req.URL.Path != "/login":
		w.Header().Set("Location", "/login")
		w.WriteHeader(http.StatusFound)
	case p.has("login") && p.program["login"] == "broken":
		w.WriteHeader(http.StatusInternalServerError)
	case isProbe && p.has("never-healthy"):
		w.WriteHeader(http.StatusServiceUnavailable)
	case !isProbe && p.has("answer-after"):
		select {
		case <-p.after("answer-after"):
		case <-p.gone:
			return nil, syscall.ECONNRESET
		}
	case !isProbe && p.has("answer-500"):
		w.WriteHeader(http.StatusInternalServerError)
	}
	_, _ = w.WriteString(p.version)
	return w.Result(), nil
}

func (m *machine) ReservePort() (int, func(), error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastPort++
	return m.lastPort, func() {}, nil
}

func (m *machine) DiskFree(dir string) (int64, error) {
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	if m.host.diskFull || isFullServer(dir) {
		return 0, nil
	}
	return 100 << 30, nil
}
