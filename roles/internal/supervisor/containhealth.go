// This file runs a service's health command from the container's init process. That process has the
// service's variables and secrets, which a command started by the container runtime's exec would lack.

package supervisor

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"time"
)

// HealthCommand is a command that checks the health of a container.
type HealthCommand struct {
	Argv     []string      `json:"argv"`
	Interval time.Duration `json:"interval"`
	Timeout  time.Duration `json:"timeout"`
}

// HealthReport summarizes the runs of a HealthCommand. The zero value means that no run has finished yet.
type HealthReport struct {
	Healthy  bool `json:"healthy"`
	Status   int  `json:"status"` // the exit status of the last health check
	TimedOut bool `json:"timed_out"`
}

const (
	// healthRetries is how many runs in a row must fail before a healthy container counts as unhealthy.
	healthRetries = 3
	// healthStartInterval is the longest pause between health checks while the container is not healthy.
	healthStartInterval = time.Second
	maxHealthOutput     = 16 << 10
)

// healthChecker runs a HealthCommand repeatedly. It is called from the main loop of the container's
// init process, because that loop collects the exit status of every child.
type healthChecker struct {
	command *HealthCommand
	publish func(HealthReport)
	due     <-chan time.Time // fires when advance must be called; nil if there is nothing to do

	pid      int // the pid of the running health check, or 0
	output   chan string
	timedOut bool
	failures int
	report   HealthReport
}

// newHealthChecker returns a checker for the command. If command is nil, the checker never runs anything.
func newHealthChecker(command *HealthCommand, publish func(HealthReport)) *healthChecker {
	h := &healthChecker{command: command, publish: publish}
	if command != nil {
		h.due = time.After(healthStartInterval / 4)
	}
	return h
}

// stop prevents further runs of the health command, and ignores the result of the current one.
func (h *healthChecker) stop() { h.due, h.pid = nil, 0 }

// advance starts the next health check. If the previous check is still running, advance treats it as
// timed out, and kills it instead of starting a new one.
func (h *healthChecker) advance() {
	if h.timedOut = h.pid != 0; h.timedOut {
		_ = syscall.Kill(-h.pid, syscall.SIGKILL) // The error is ignored, because the run may have just exited.
		return
	}
	h.due = time.After(h.command.Timeout)
	if err := h.start(); err != nil {
		h.record(*cmp.Or(startStatus(err), new(1)), err.Error())
	}
}

func (h *healthChecker) start() error {
	path, err := findProgram(h.command.Argv)
	if err != nil {
		return err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer w.Close()
	output := make(chan string, 1)
	go func() { // This goroutine exits when the run's processes have closed the pipe.
		defer r.Close()
		text, _ := io.ReadAll(io.LimitReader(r, maxHealthOutput))
		// Drop output that is too long instead of truncating it, because a secret that is cut in two would not be masked.
		if more, _ := io.Copy(io.Discard, r); more > 0 {
			text = []byte("(its output is too long to show)")
		}
		output <- string(text)
	}()
	attr := &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, w.Fd(), w.Fd()}, Sys: &syscall.SysProcAttr{Setpgid: true}}
	h.output = output
	h.pid, err = syscall.ForkExec(path, h.command.Argv, attr)
	return err
}

// reaped must be called for every child that has exited. It records the result if the child was the health command.
func (h *healthChecker) reaped(pid, status int) {
	if pid != h.pid {
		return
	}
	_ = syscall.Kill(-pid, syscall.SIGKILL) // Kill any processes that the health check left behind. The error is ignored, because usually there are none.
	select {
	case text := <-h.output:
		h.record(status, text)
	case <-time.After(time.Second): // Stop waiting for the output, because a process outside the group holds the pipe open.
		h.record(status, "")
	}
}

// record stores the result of a health check, and schedules the next check. It logs the output of a
// new failure at once, and that of a repeated failure at growing intervals.
func (h *healthChecker) record(status int, output string) {
	if h.failures++; status == 0 {
		h.failures = 0
	}
	next := HealthReport{Healthy: status == 0 || h.report.Healthy && h.failures < healthRetries, Status: status, TimedOut: h.timedOut}
	powerOfTwo := h.failures&(h.failures-1) == 0
	if status != 0 && output != "" && (next != h.report || powerOfTwo) {
		fmt.Fprintln(os.Stderr, "== health.command:", strings.TrimSuffix(output, "\n"))
	}
	if next != h.report {
		h.publish(next)
	}
	pause := h.command.Interval
	if !next.Healthy {
		pause = min(pause, healthStartInterval)
	}
	h.pid, h.report, h.due = 0, next, time.After(pause)
}
