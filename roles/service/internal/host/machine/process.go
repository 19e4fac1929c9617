// Running a command below a supervisor, which kills all its descendants when the command or the keeper ends.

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
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/keeper"
)

// Run runs a command until it and all its descendants have ended.
func (m *Machine) Run(ctx context.Context, c keeper.Command) error {
	owner, err := m.prepareData(c.Data)
	if err != nil {
		return fmt.Errorf("its data folder: %w", err)
	}
	if err := giveFolders(c.Dir, c.Writable, owner.credential); err != nil {
		return fmt.Errorf("writable: %w", err)
	}
	mark := "FORGEYARD_PROCESS=" + rand.Text()
	task := supervisor.Task{
		Steps: []supervisor.Step{{Argv: c.Argv}}, Env: append(variables(c, owner), m.mark(), mark),
		Dir: c.Dir, Guard: m.guard(), Deadline: math.MaxInt64, User: owner.credential, SignalMain: c.SignalMain,
	}
	if c.Limit > 0 {
		task.Deadline = supervisor.DeadlineIn(c.Limit)
	}
	cmd, orders, reports, err := startSupervisor(c.Output)
	if err != nil {
		return fmt.Errorf("start its supervisor: %w", err)
	}
	defer orders.Close()
	defer reports.Close()
	send := json.NewEncoder(orders)
	_ = send.Encode(supervisor.Order{Begin: &task}) // if the supervisor has died, Wait says how

	ended := make(chan struct{})
	defer close(ended)
	defer context.AfterFunc(ctx, func() {
		_ = send.Encode(supervisor.Order{Stop: &c.Grace})
		select {
		case <-ended:
		case <-time.After(c.Grace + killTimeout):
			_ = cmd.Process.Kill()
		}
	})()
	end := readReports(reports, c.Started)
	if end == nil {
		left := supervisor.KillMarked([]string{mark}, killTimeout)
		return fmt.Errorf("its supervisor ended early: %w", cmp.Or(errors.Join(cmd.Wait(), left), io.EOF))
	}
	_ = cmd.Process.Kill() // its tree is gone; do not wait for its own exit
	_ = cmd.Wait()         // for the rest of the output
	switch {
	case end.Err != "":
		return errors.New(end.Err)
	case end.Late:
		return fmt.Errorf("it was killed after %s, its timeout and drain", c.Limit)
	case end.Code == nil:
		return fmt.Errorf("ended by a signal (%s)", end.Signal)
	case *end.Code != 0:
		return fmt.Errorf("exit status %d", *end.Code)
	}
	return nil
}

// variables returns a command's environment. Of the keeper's own it has only PATH and LANG.
func variables(c keeper.Command, owner account) []string {
	all := map[string]string{
		"PATH": cmp.Or(os.Getenv("PATH"), "/usr/local/bin:/usr/bin:/bin"), "LANG": cmp.Or(os.Getenv("LANG"), "C.UTF-8"),
		"HOME": c.Data, "USER": owner.name,
	}
	maps.Copy(all, c.Env)
	var list []string
	for name, value := range all {
		list = append(list, name+"="+value)
	}
	return list
}

func startSupervisor(output io.Writer) (_ *exec.Cmd, orders, reports *os.File, err error) {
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
	// The link in /proc stays true when an upgrade replaces the binary under a running keeper.
	cmd := exec.Command("/proc/self/exe", "host", "supervise", supervisor.AtInit)
	cmd.Args[0], cmd.Dir, cmd.Env = os.Args[0], "/", supervisor.Environment()
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = output, os.Stderr, []*os.File{theirOrders, theirReports}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = time.Second // a process outside of the tree may have been handed the output's pipe
	if err := cmd.Start(); err != nil {
		return nil, nil, nil, errors.Join(err, orders.Close(), reports.Close())
	}
	return cmd, orders, reports, nil
}

// readReports returns how the task ended; nil if the supervisor died first.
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
