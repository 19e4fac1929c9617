// This file replaces the keeper's binary by exec. The services keep running, and their public ports stay open.

package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/inherit"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/keeper"
)

// estateFormat identifies the format of the state that a keeper passes to its new binary during an
// upgrade. Later Forgeyard versions must keep reading this format, and may add fields.
const estateFormat = "estate-1"

func init() { childmode.PrintFormats.Enter(printFormats) }

// printFormats prints the formats of the keeper's state that this binary can read.
func printFormats() int {
	fmt.Println(estateFormat)
	return 0
}

// estate is the state that the keeper's old binary passes to the new one during an upgrade. The integers are file descriptors.
type estate struct {
	Lock      int                         `json:"lock"`
	Front     front.Estate                `json:"front"`
	Processes map[string]inheritedProcess `json:"processes"` // by Command.Key
	Healthy   []string                    `json:"healthy"`
}

type inheritedProcess struct {
	identity
	Orders  int `json:"orders"`
	Reports int `json:"reports"`
	Output  int `json:"output"`
	// Secrets holds the secret values that the process was started with. Keepers before 0.6.0 do not set it.
	Secrets map[string]string `json:"secrets,omitempty"`
}

// program returns the path under which the keeper's binary was started. An upgrade replaces that file, or repoints its symlink.
func program() (string, error) { return exec.LookPath(os.Args[0]) }

// CheckSuccessor checks that the new keeper binary on disk can take over the running services.
// Switching to a binary that cannot do so would stop all of them.
func (m *Machine) CheckSuccessor(ctx context.Context) error {
	path, err := program()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, "--help") // Pass --help, so that a binary that does not know the environment variable only prints its usage.
	cmd.Env = []string{childmode.FormatsVariable + "=1"}
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("the new binary %s does not run: %w", path, err)
	} else if !strings.Contains(string(out), estateFormat+"\n") {
		return fmt.Errorf("the new binary %s cannot take over running services; restart the keeper to use it", path)
	}
	return nil
}

// Replace executes the new binary in this process. It returns only on failure, and then nothing has changed.
func (m *Machine) Replace(healthy []string) error {
	path, err := program()
	if err != nil {
		return err
	}
	r := &m.running
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.runs != len(r.lasting) || len(r.inherited) > 0 {
		return keeper.ErrBusy
	}
	for stop := range r.yielding {
		(*stop)()
	}
	will := new(inherit.Will)
	defer will.Close()
	e := estate{Lock: will.Add(m.lock), Processes: map[string]inheritedProcess{}, Healthy: healthy}
	for key, s := range r.lasting {
		e.Processes[key] = inheritedProcess{s.identity, will.Add(s.orders), will.Add(s.reports), will.Add(s.output), s.secrets}
	}
	return m.front.Bequeath(will, func(left front.Estate) error {
		e.Front = left
		return inherit.Execute(will, path, m.dir, e)
	})
}

func (m *Machine) inherit(e *estate) error {
	m.lock, m.healthy = os.NewFile(uintptr(e.Lock), "keeper.lock"), append([]string{}, e.Healthy...)
	for key, b := range e.Processes {
		m.running.inherited[key] = &supervised{
			identity: b.identity, secrets: b.Secrets, orders: os.NewFile(uintptr(b.Orders), "orders"),
			reports: os.NewFile(uintptr(b.Reports), "reports"), output: os.NewFile(uintptr(b.Output), "output"),
		}
	}
	return m.front.Inherit(e.Front)
}

// Inherited returns the keys of the healthy service processes that the keeper took over when it
// upgraded itself with Replace. It returns nil if there was no upgrade.
func (m *Machine) Inherited() (healthy []string) { return m.healthy }

// InheritedPort returns the private port of a process that was left running across a keeper upgrade.
// The next Run with the same key adopts that process.
func (m *Machine) InheritedPort(key string) (port int, found bool) {
	m.running.mu.Lock()
	defer m.running.mu.Unlock()
	if s := m.running.inherited[key]; s != nil {
		return s.Port, true
	}
	return 0, false
}

// Unclaimed reports whether any process that was inherited from the keeper's previous binary is still waiting to be adopted.
func (m *Machine) Unclaimed() bool {
	m.running.mu.Lock()
	defer m.running.mu.Unlock()
	return len(m.running.inherited) > 0
}

// Resume completes an in-place upgrade of the keeper. It hands the listening ports to the new proxy,
// and kills the old keeper's processes that the new keeper has not adopted.
func (m *Machine) Resume() error {
	m.running.mu.Lock()
	left := m.running.inherited
	m.running.inherited = nil
	m.running.mu.Unlock()
	err := m.front.Resume()
	for key, s := range left {
		m.log.Warn("killing an unneeded process inherited from the keeper's previous binary", "process", key)
		err = errors.Join(err, s.orders.Close(), s.output.Close(), s.reports.Close())
		_, _ = s.process().Wait() // Wait for the supervisor, which kills the process and then exits.
	}
	return err
}
