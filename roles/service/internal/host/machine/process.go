// This file runs a command below a supervisor, which kills all its descendants when the command or the keeper ends.

package machine

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Run runs a command until it and all its descendants have ended.
func (m *Machine) Run(ctx context.Context, c process.Command) error {
	if c.Folder.IsScratch() && c.Image == nil { // Such a command would follow its revision's links to the live volumes.
		return errors.New("a drill runs commands only in containers")
	}
	inherited, leave := m.running.enter(c.Key)
	defer leave()
	if c.Image != nil && inherited == nil {
		if err := m.containers.rules.restart.await(ctx); err != nil {
			return err
		}
	}
	// If this environment shares Unix user ids with another, give it new ones. That must wait until all of
	// the previous keeper's processes are adopted, because unadopted processes hold no lock on their folders.
	// Health checks skip this step, because they run often and another command has always done it first.
	// A drill's folder shares its environment's ids on purpose.
	if m.users != nil && inherited == nil && c.Purpose != process.Check && !c.Folder.IsScratch() && !m.Unclaimed() {
		if err := m.users.separate(ctx, c.Folder); err != nil {
			return err
		}
	}
	if c.Image != nil {
		m.useReserve(c.Purpose)
	}
	user, release, err := m.prepare(ctx, c)
	defer release()
	if inherited != nil {
		if err != nil { // The process is already running, and this error is no reason to stop it.
			m.log.Warn("cannot check the folders of a running process", "process", c.Key, "err", err)
		}
		return m.adopt(ctx, c, user, inherited)
	}
	if err != nil {
		return err
	}
	return m.start(ctx, c, user, nil)
}

// prepare creates the folders that a command writes to, and returns the account to run the command as.
// The account cannot change until the caller calls the returned function.
func (m *Machine) prepare(ctx context.Context, c process.Command) (user account, release func(), err error) {
	release = func() {}
	if m.users != nil {
		unlock, err := lockFolder(c.Folder, syscall.LOCK_SH)
		if err != nil {
			return user, release, fmt.Errorf("the environment's user is being changed: %w", err)
		}
		release = sync.OnceFunc(unlock)
		if c.Warn != nil {
			if shortage := m.users.shortage(); shortage != "" {
				c.Warn(wire.WarnFewUsers, shortage)
			}
			if sharing := m.users.sharing(c.Folder); sharing != "" {
				c.Warn(wire.WarnSharedUser, sharing)
			}
		}
	}
	if user, err = m.prepareUser(c.Folder, c.Image); err != nil {
		return user, release, err
	}
	if err := giveWritable(c, user.credential); err != nil {
		return user, release, fmt.Errorf("writable: %w", err)
	}
	if c.Image != nil && c.Warn != nil {
		if user.subordinate != 0 && isAssigned(user.credential.Uid) {
			c.Warn(wire.WarnUnconverted,
				"its containers cannot change the files that it wrote without an image; to convert them, stop the environment and run on the host: "+
					"forgeyard host user "+c.Folder.Environment()+" --namespace")
		}
		if image, err := m.describe(ctx, *c.Image); err == nil { // An error is ignored here, because the method start reports it.
			wire.WarnOfUnkeptVolumes(c.Service, image.Config.Volumes, c.Warn)
		}
	}
	return user, release, m.prepareVolumes(ctx, c, user)
}

// prepareUser creates the data folder, and returns the account that runs a command. image may be nil.
func (m *Machine) prepareUser(f folder.Folder, image *process.Image) (user account, err error) {
	how := plainProcess
	if image != nil {
		r, err := m.runtimeFor(*image)
		if err != nil {
			return user, err
		}
		how = hostNamespace
		if r.MapsUsers() && isMapped(firstSubordinate) {
			how = ownNamespace
		}
	}
	if m.users == nil {
		user, err = account{name: os.Getenv("USER")}, os.MkdirAll(f.Data(), 0o700)
	} else {
		user, err = m.users.prepare(f, how)
	}
	if err != nil {
		return user, fmt.Errorf("prepare the service's data folder: %w", err)
	}
	return user, nil
}

// start runs a command whose folders are already prepared. If `copying` is not nil, the container
// copies files out of the image instead of running the command.
func (m *Machine) start(ctx context.Context, c process.Command, owner account, copying *imageCopy) (err error) {
	mark := "FORGEYARD_PROCESS=" + rand.Text()
	task := supervisor.Task{
		Steps: []supervisor.Step{{Argv: c.Argv}}, Env: variables(c, owner),
		Dir: c.Dir, Guard: m.guard(), Deadline: math.MaxInt64, User: owner.credential, SignalMain: c.Service.Signal == model.SignalMain,
		Background: c.Folder.IsScratch() && c.Image == nil,
	}
	if c.Offline {
		const advice = "a copy reaches only what it uses, unless its file has outbound: true"
		task.Outbound = &supervisor.Outbound{Allowed: c.Reachable, Advice: advice}
	}
	if c.Image != nil {
		finish, failed := m.contain(ctx, c, owner, copying, &task)
		if failed != nil {
			return failed
		}
		explain := m.diagnose(c, owner, containerName(task))
		defer func() { err = explain(err); finish(err) }()
	}
	defer m.watchNetwork(c, containerName(task))()
	defer m.watchReadiness(c, containerName(task))()
	task.Env = append(task.Env, m.mark(), mark)
	if !c.Until.IsZero() {
		task.Deadline = supervisor.DeadlineIn(time.Until(c.Until))
	}
	if c.Key != "" {
		return m.runLasting(ctx, c, task, identity{Mark: mark, Container: containerName(task)})
	}
	attached, err := attach(c, task.User, m.containers.folder(containerName(task), supervisor.InputFile))
	if err != nil {
		return err
	}
	defer attached.close()
	task.Attached, task.Terminal = attached != nil, attached != nil && attached.Terminal != nil
	cmd, orders, reports, err := startSupervisor(c.Output, attached)
	if err != nil {
		return notSupervised(err)
	}
	defer orders.Close()
	defer reports.Close()
	defer m.measure(c, cmd.Process.Pid, containerName(task), false)()
	send := func(o supervisor.Order) { _ = json.NewEncoder(orders).Encode(o) } // Write errors are ignored: if the supervisor has died, Wait reports how.
	send(supervisor.Order{Begin: &task})

	ended := make(chan struct{})
	defer close(ended)
	attached.forward(ended, send)
	defer stopWith(ctx, orders, cmd.Process, c.Grace, ended)()
	err = outcome(c, readReports(reports, c.Started), mark, cmd.Process, cmd.Wait)
	if exited := cmd.ProcessState; exited != nil && c.Spent != nil { // It includes the supervisor's children.
		c.Spent(exited.UserTime() + exited.SystemTime())
	}
	return err
}

// containerName returns the name of a task's container, or "" if the task has none.
func containerName(task supervisor.Task) string {
	if task.Container == nil {
		return ""
	}
	return filepath.Base(filepath.Dir(task.Container.Lifeline))
}

func notSupervised(err error) error {
	return fmt.Errorf("start the command's supervisor process: %w", err)
}

// stopWith tells a supervisor to stop its command when ctx is cancelled. It kills a supervisor that fails to do so in time.
func stopWith(ctx context.Context, orders io.Writer, p *os.Process, grace time.Duration, ended <-chan struct{}) (cancel func() bool) {
	return context.AfterFunc(ctx, func() {
		_ = json.NewEncoder(orders).Encode(supervisor.Order{Stop: &grace}) // The process may have exited already.
		select {
		case <-ended:
		case <-time.After(grace + killTimeout):
			_ = p.Kill()
		}
	})
}

// outcome waits for a supervisor to exit after its last report, and returns the result of the command that it ran.
func outcome(c process.Command, end *supervisor.End, mark string, p *os.Process, wait func() error) error {
	if end == nil {
		left := supervisor.KillMarked([]string{mark}, killTimeout)
		err := errors.Join(wait(), left)
		if err == nil {
			err = io.EOF
		}
		return fmt.Errorf("the command's supervisor process exited unexpectedly: %w", err)
	}
	_ = p.Kill() // The supervisor has no child processes left, so killing it is safe, and faster than waiting.
	_ = wait()   // Wait for the rest of the output.
	if end.Forced && c.Killed != nil {
		c.Killed()
	}
	switch {
	case end.Err != "" && end.Code != nil && c.Image == nil:
		return explained{end.Err, process.ExitError{Code: *end.Code}}
	case end.Err != "":
		return errors.New(end.Err)
	case end.Late:
		return errors.New("it was killed after its timeout and drain")
	case end.Code == nil:
		return process.ExitError{Code: 128 + int(end.Number), Signal: cmp.Or(end.Signal, "killed")}
	case *end.Code != 0:
		return process.ExitError{Code: *end.Code}
	}
	return nil
}

// explained is an error that says why a command could not start or was killed. It carries the exit status that a shell would report.
type explained struct {
	why    string
	status process.ExitError
}

func (e explained) Error() string { return e.why }
func (e explained) Unwrap() error { return e.status }

// variables returns a command's environment variables. Only PATH and LANG are inherited from the keeper.
func variables(c process.Command, owner account) []string {
	all := map[string]string{
		"PATH": cmp.Or(os.Getenv("PATH"), "/usr/local/bin:/usr/bin:/bin"), "LANG": cmp.Or(os.Getenv("LANG"), "C.UTF-8"),
		"HOME": c.Folder.Data(), "USER": owner.name,
	}
	maps.Copy(all, c.Env)
	var list []string
	for name, value := range all {
		list = append(list, name+"="+value)
	}
	return list
}

func startSupervisor(output io.Writer, attached *attachment) (_ *exec.Cmd, orders, reports *os.File, err error) {
	theirOrders, orders, err := os.Pipe()
	if err != nil {
		return nil, nil, nil, err
	}
	defer theirOrders.Close()
	reports, theirReports, err := os.Pipe()
	if err != nil {
		return nil, nil, nil, errors.Join(err, orders.Close())
	}
	defer theirReports.Close()
	// The symlink /proc/self/exe stays valid when an upgrade replaces the binary under a running keeper.
	cmd := exec.Command("/proc/self/exe", "host", "supervise", supervisor.AtInit)
	cmd.Args[0], cmd.Dir, cmd.Env = os.Args[0], "/", supervisor.Environment()
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = output, os.Stderr, []*os.File{theirOrders, theirReports}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = time.Second // Limit the wait for output, because a process outside the supervisor's tree may hold the pipe open.
	attached.connect(cmd)
	if err := cmd.Start(); err != nil {
		return nil, nil, nil, errors.Join(err, orders.Close(), reports.Close())
	}
	return cmd, orders, reports, nil
}

// readReports reads the supervisor's reports, and returns how the command ended. It returns nil if the supervisor died first.
func readReports(reports io.Reader, started func()) *supervisor.End {
	for in := json.NewDecoder(reports); ; {
		var r supervisor.Report
		if err := in.Decode(&r); err != nil || r.End != nil {
			return r.End
		}
		if r.Begun {
			started()
		}
	}
}
