// This file restores the container runtime's firewall rules after a reload of the host's firewall has removed them. Only the
// runtime writes those rules, and the operator's own rules are never touched.

package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// rulesInterval is the time between two checks of the firewall rules. The rules count as lost only if
	// they are missing in two checks in a row, because a firewall's script may restore them itself.
	rulesInterval = 4 * time.Second
	// restorePause is the minimum time between two attempts to restore the firewall rules, in case the problem has another cause.
	restorePause = 20 * time.Second
)

// firewallRules monitors the runtime's firewall rules while long-running containers exist. Its zero value is ready for use.
type firewallRules struct {
	mu        sync.Mutex
	watched   map[string]*networkReport // watched has the running containers by name.
	stop      func()                    // stop stops the monitoring goroutine. It is nil if that goroutine is not running.
	suspected bool                      // suspected is set when a probe has found that connections to a published port do not reach the container.

	// Only the monitoring goroutine uses the following fields, while it holds the mutex named `looking`. They keep their values when the goroutine is
	// restarted.
	looking    sync.Mutex
	seen       []container.RuleSet // seen lists the firewall rule sets that this runtime has been seen to have.
	missing    bool                // whether a rule set in "seen" was gone at the last check
	restoredAt time.Time

	restart dockerRestart
}

// networkReport collects the network problems of one command, and reports them to the command's owner.
type networkReport struct {
	command process.Command
	ended   chan struct{} // ended is closed when the command has ended.

	mu                  sync.Mutex
	rules, wayOut, uses string
	reported, closed    bool
}

// set stores a problem in field, which points into r, and passes the current problems to the Blocked
// callback. If the firewall rules are lost, it passes only that problem, because it explains the others.
// It repeats no report, because each one makes the keeper go through the whole environment.
func (r *networkReport) set(field *string, problem string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reported && *field == problem {
		return
	}
	*field, r.reported = problem, true
	if r.command.Blocked != nil && !r.closed {
		others := slices.DeleteFunc([]string{r.wayOut, r.uses}, func(text string) bool { return text == "" })
		r.command.Blocked(cmp.Or(r.rules, strings.Join(others, "; ")), r.uses != "")
	}
}

func (r *networkReport) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	close(r.ended)
}

// running returns the long-running containers by name.
func (f *firewallRules) running() map[string]*networkReport {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.watched)
}

// suspect records that the runtime's firewall rules may be lost, so that the next check can restore them.
func (f *firewallRules) suspect() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.suspected = true
}

// watchNetwork monitors the network for command c until stop is called. It checks the container runtime's firewall
// rules, outbound connectivity, and the addresses in c.Uses. The parameter name is the command's container, or "".
func (m *Machine) watchNetwork(c process.Command, name string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	report := &networkReport{command: c, ended: make(chan struct{})}
	var checks tasks.Children
	if c.Blocked != nil && (name != "" || len(c.Uses) > 0) {
		checks.Go(func() { m.checkConnections(ctx, name, report) })
	}
	forget := func() {}
	if name != "" && c.Key != "" {
		forget = m.watchRules(name, report)
	}
	return func() { cancel(); checks.Wait(); report.close(); forget() }
}

// watchRules adds a container to those whose firewall rules are monitored and restored. The first container starts the monitoring goroutine, and the last one
// to leave stops it.
func (m *Machine) watchRules(name string, report *networkReport) (forget func()) {
	f := &m.containers.rules
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stop == nil {
		ctx, cancel := context.WithCancel(context.Background())
		var watching tasks.Children
		watching.Go(func() { m.followRules(ctx) })
		f.watched, f.stop = map[string]*networkReport{}, func() { cancel(); watching.Wait() }
	}
	f.watched[name] = report
	return func() {
		f.mu.Lock()
		delete(f.watched, name)
		stop := func() {}
		if len(f.watched) == 0 {
			stop, f.stop = f.stop, nil
		}
		f.mu.Unlock()
		stop()
	}
}

func (m *Machine) followRules(ctx context.Context) {
	r, err := m.containers.runtime()
	if err != nil || r.Rootless() { // A rootless runtime has no firewall rules on the host.
		return
	}
	// Check Docker's firewall rules right away. They should exist even if no container runs, and Docker
	// cannot start a container while they are missing.
	if r.Docker() {
		m.checkRules(ctx, r)
	}
	for tick := time.Tick(rulesInterval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			m.checkRules(ctx, r)
		}
	}
}

// checkRules restores the runtime's firewall rules if they are gone.
func (m *Machine) checkRules(ctx context.Context, r *container.Runtime) {
	f := &m.containers.rules
	f.looking.Lock()
	defer f.looking.Unlock()
	// Ignore cancellation, because partly restored firewall rules would be worse than none. Each command has its own timeout.
	ctx = context.WithoutCancel(ctx)
	if f.seen == nil {
		f.seen = r.RuleSets(ctx)
	}
	wasMissing := f.missing
	f.missing = slices.ContainsFunc(f.seen, func(set container.RuleSet) bool { return set.Missing(ctx) })
	f.mu.Lock()
	watched, suspected := maps.Clone(f.watched), f.suspected
	f.suspected = false
	f.mu.Unlock()
	if wasMissing && !f.missing {
		f.restart.failure = nil
		for _, report := range watched {
			report.set(&report.rules, "")
		}
	}
	// Podman can restore its firewall rules without a restart, so a suspicion that they are lost is
	// enough. Docker needs a restart, so act only if two checks in a row have found its rules missing.
	lost := f.missing && wasMissing || suspected && !r.Docker()
	if !lost || len(watched) == 0 || time.Since(f.restoredAt) < restorePause {
		return
	}
	done, err := f.restore(ctx, r)
	f.restoredAt = time.Now()
	m.log.Warn("the container runtime's firewall rules are gone", "result", done, "err", err)
	if err == nil || !r.Docker() {
		f.seen, f.missing = nil, false
	}
	for _, report := range watched {
		switch note := report.command.Note; {
		case err != nil && r.Docker():
			report.set(&report.rules, fmt.Sprintf("%s: its reload has removed Docker's rules; %v", wire.Blocked, err))
		case note == nil:
		case err != nil:
			note(fmt.Sprintf("Podman's firewall rules are gone, and cannot be restored: %v", err))
		default:
			note("the container runtime's firewall rules were gone, as after a reload of the firewall; " + done)
		}
	}
}

// restore makes the runtime write its firewall rules again, and returns a description of what it did.
// Docker writes them only when it starts, so it is restarted.
func (f *firewallRules) restore(ctx context.Context, r *container.Runtime) (done string, err error) {
	if r.Docker() {
		if err := f.restart.run(ctx, r, f.seen, f.running); err != nil {
			return "", err
		}
		return "Docker was restarted to write them again", nil
	}
	for _, name := range slices.Sorted(maps.Keys(f.running())) {
		if failed := r.ReloadNetwork(ctx, name); failed != nil && r.PID(ctx, name) != 0 {
			err = errors.Join(err, failed)
		}
	}
	return "Podman has written them again", err
}
