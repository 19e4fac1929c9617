// This file implements the first process of a service's container. It is this program, so the image needs neither a
// shell nor an init.
//
// It reads the variables from a file, which keeps secrets out of the runtime's arguments and records. It passes signals
// on, which the kernel would drop for a first process without handlers. And it ends the container when its supervisor
// is gone. It also forbids new privileges, because the runtime's option for that breaks signals under AppArmor.

package supervisor

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
)

// ContainAtInit is a special command-line argument. If it comes last, this binary acts as a container's first process; see AtInit.
const ContainAtInit = childmode.ContainArgument

// ExecAtInit is a special first command-line argument for a container's first process. It makes the
// process forbid new privileges, and then execute the remaining arguments as a command.
const ExecAtInit = childmode.ExecArgument

// AsOwnerAtInit is like ExecAtInit for any process of a container. If that is root, the command runs as the owner of
// the working directory, with the container's supplementary groups.
const AsOwnerAtInit = childmode.AsOwnerArgument

// ContainedDir is the folder inside a container that holds ContainedFile and LifelineFile.
const (
	ContainedDir = "/forgeyard/run"
	// ContainedFile holds a Contained value as JSON. The container's first process locks the file while it runs; see HasFirstProcess.
	ContainedFile = "command.json"
	LifelineFile  = "lifeline" // locked by the supervisor for as long as it is alive
	InputFile     = "input"    // a named pipe; see Contained.Piped
)

// Contained describes the command to run inside a container.
type Contained struct {
	Argv       []string `json:"argv"`
	Env        []string `json:"env"`         // environment variables in addition to the image's
	SignalMain bool     `json:"signal_main"` // send SIGTERM only to the command's own process
	// StopSignal, if set, is sent to the command's own process instead of SIGTERM. If it is 0, SignalMain decides which processes get SIGTERM.
	StopSignal syscall.Signal `json:"stop_signal,omitempty"`
	Copy       *ContainedCopy `json:"copy,omitempty"` // if set, the container copies files instead of running a command
	// Replace runs the command as the container's PID 1, in place of Forgeyard's launcher. The command
	// receives signals directly, but is not stopped if the supervisor dies.
	Replace bool `json:"replace,omitempty"`
	// Volumes lists the paths of the service's volumes. Their file ownership is checked, and the result goes into the ContainedReport.
	Volumes []string `json:"volumes,omitempty"`
	// Health is an optional health check that runs repeatedly while the container's main command runs. Its result is sent in the ContainedReport.
	Health *HealthCommand `json:"health,omitempty"`
	// Background is like Task.Background.
	Background bool `json:"background,omitempty"`
	// Confined makes the supervisor judge the container's connections; see Task.Outbound.
	Confined bool `json:"confined,omitempty"`
	// Unkept lists the folders whose files end with the container. The ContainedReport says whether they have changed.
	Unkept []string `json:"unkept,omitempty"`
	// Piped makes InputFile the command's standard input.
	Piped bool `json:"piped,omitempty"`
}

// contain returns the exit status of the container.
func contain() (int, error) {
	if err := forbidNewPrivileges(); err != nil {
		return runtimeFailed, err
	}
	var c Contained
	command, err := os.Open(ContainedDir + "/" + ContainedFile)
	if err == nil {
		defer command.Close()
		_ = syscall.Flock(int(command.Fd()), syscall.LOCK_SH) // The error is ignored: without the lock, the keeper just starts probing later.
		err = json.NewDecoder(command).Decode(&c)
	}
	lifeline, noLifeline := os.Open(ContainedDir + "/" + LifelineFile)
	if err = errors.Join(err, noLifeline); err != nil || len(c.Argv) == 0 && c.Copy == nil {
		return runtimeFailed, fmt.Errorf("the container's command cannot be read: %w", err)
	}
	for _, variable := range c.Env {
		name, value, _ := strings.Cut(variable, "=")
		_ = os.Setenv(name, value) // Setenv cannot fail, because the names have been validated.
	}
	if c.Piped {
		if err := takeInput(); err != nil {
			return runtimeFailed, fmt.Errorf("the container's input cannot be opened: %w", err)
		}
	}
	if c.Background {
		yieldToOthers()
	}
	if c.Confined {
		if err := confineContainer(); err != nil {
			return runtimeFailed, err
		}
	}
	reports := startReporting(c.Volumes)
	reports.watchUnkept(c.Unkept, c.Replace)
	if c.Replace {
		// Duplicate the descriptor without close-on-exec, so that its file lock survives the exec. HasFirstProcess checks that lock.
		_, _ = syscall.Dup(int(command.Fd()))
		err := becomeCommand(c.Argv)
		return *startStatus(err), err
	}
	signals, children := make(chan os.Signal, 16), make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	signal.Notify(children, syscall.SIGCHLD)
	orphaned := make(chan struct{})
	go func() { // this goroutine runs until the process exits
		for errors.Is(syscall.Flock(int(lifeline.Fd()), syscall.LOCK_SH), syscall.EINTR) {
		}
		close(orphaned)
	}()
	if c.Copy != nil {
		copied := make(chan error, 1)
		go func() { copied <- c.Copy.run(CopyTarget) }() // this goroutine stops at the latest when the process exits
		select {
		case err := <-copied:
			if err != nil {
				return 1, err
			}
			return 0, nil
		case <-orphaned:
		case <-signals:
		}
		return 128 + int(syscall.SIGKILL), nil
	}
	pid, err := startContained(c.Argv)
	if err != nil {
		return *startStatus(err), err
	}
	everybody := -pid
	// kill(-1) is safe only if this is PID 1. Otherwise the container shares the machine's PID namespace, and it would reach unrelated processes.
	if os.Getpid() == 1 {
		everybody = -1
	}
	defer reports.end()
	health, status := newHealthChecker(c.Health, reports.setHealth), -1
	reaped := func(child, exitStatus int) {
		if child == pid {
			status = exitStatus
		}
		health.reaped(child, exitStatus)
	}
	for stopping, poll := false, time.Tick(ReportInterval); ; {
		select {
		case <-health.due:
			health.advance()
		case <-poll:
			reports.update()
			reports.checkUnkept()
		case <-orphaned:
			_ = syscall.Kill(everybody, syscall.SIGKILL)
			return 128 + int(syscall.SIGKILL), nil
		case sig := <-signals:
			if sig == syscall.SIGTERM {
				health.stop()
			}
			to := -pid
			if sig == syscall.SIGTERM && c.StopSignal != 0 {
				to, sig = pid, c.StopSignal
			} else if sig == syscall.SIGTERM && c.SignalMain {
				to = pid
			} else if sig == syscall.SIGTERM {
				to, stopping = everybody, true
			}
			_ = syscall.Kill(to, sig.(syscall.Signal))
		case <-children:
			if childless := reapContained(reaped); status >= 0 && (childless || !stopping) {
				return status, nil
			}
		}
	}
}

// takeInput replaces the standard input by InputFile. It does not wait for a writer, which may have finished already.
func takeInput() error {
	fd, err := unix.Open(ContainedDir+"/"+InputFile, unix.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	return errors.Join(unix.SetNonblock(fd, false), unix.Dup2(fd, 0), unix.Close(fd))
}

// findProgram looks for a command's program along the image's PATH.
func findProgram(argv []string) (string, error) {
	if len(argv) == 0 {
		return "", errors.New("start: the image has neither ENTRYPOINT nor CMD")
	}
	path, err := exec.LookPath(argv[0])
	if err != nil && !errors.Is(err, exec.ErrDot) {
		if argv[0] == Shell {
			err = fmt.Errorf("%w; for an image without a shell, write the command as a list, like [/app, serve]", err)
		}
		return "", fmt.Errorf("start: %w", err)
	}
	return path, nil
}

// becomeOwner changes the user of a process of root to the owner of its working directory.
func becomeOwner() error {
	var dir syscall.Stat_t
	if err := syscall.Stat(".", &dir); err != nil || os.Geteuid() != 0 {
		return err
	}
	return errors.Join(syscall.Setgid(int(dir.Gid)), syscall.Setuid(int(dir.Uid)))
}

// becomeCommand replaces this program by a command. It returns only if that fails.
func becomeCommand(argv []string) error {
	path, err := findProgram(argv)
	if err != nil {
		return err
	}
	return fmt.Errorf("start %s: %w", path, syscall.Exec(path, argv, os.Environ()))
}

func startContained(argv []string) (int, error) {
	path, err := findProgram(argv)
	if err != nil {
		return 0, err
	}
	attr := &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Setpgid: true, Foreground: term.IsTerminal(0)}}
	pid, err := syscall.ForkExec(path, argv, attr)
	if err != nil {
		return 0, fmt.Errorf("start %s: %w", path, err)
	}
	return pid, nil
}

// reapContained reaps the children that have exited, calls the callback for each, and reports whether no child is left.
func reapContained(reaped func(pid, status int)) (childless bool) {
	for {
		var ws syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &ws, syscall.WNOHANG, nil); {
		case errors.Is(err, syscall.EINTR):
		case err != nil, pid == 0:
			return err != nil
		case ws.Signaled():
			reaped(pid, 128+int(ws.Signal()))
		default:
			reaped(pid, ws.ExitStatus())
		}
	}
}
