// Only one command may change a fleet at a time. Two commands could each find that the quorum can spare a daemon, and together
// stop two.

package installer

import (
	"bufio"
	"context"
	"errors"
	"slices"
	"time"
)

// lock takes a lock on each reachable host of a daemon, so it also excludes a command that runs on another machine with a copy
// of the folder. A lock is released when its connection closes, and therefore also when the command is killed.
func (in Installer) lock(ctx context.Context) (unlock func(), err error) {
	var held []func()
	unlock = func() {
		for _, release := range held {
			release()
		}
	}
	for _, host := range slices.Sorted(slices.Values(in.Hosts)) { // always in the same order, so that one of two commands gets all locks
		release, busy, err := lockHost(ctx, host)
		if err != nil {
			continue // a command that needs this host reports the error itself
		}
		held = append(held, release)
		if busy {
			unlock()
			return nil, errBlocked.Because("another command is changing this fleet, as %s says; no machine was changed", host).
				Hinted("repeat the command when that one has ended")
		}
	}
	return unlock, nil
}

func lockHost(ctx context.Context, host string) (release func(), busy bool, err error) {
	// After Ctrl-C an upgrade still rolls back, and needs the lock to do so.
	holding, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, stop)()
	cmd, err := remote(holding, host, "lock")
	if err != nil {
		stop()
		return nil, false, err
	}
	cmd.WaitDelay = time.Second
	input, noInput := cmd.StdinPipe()
	output, noOutput := cmd.StdoutPipe()
	if err := errors.Join(noInput, noOutput, cmd.Start()); err != nil {
		stop()
		return nil, false, err
	}
	release = func() {
		input.Close()
		defer time.AfterFunc(time.Second, stop).Stop() // a host that has crashed does not close the connection
		_ = cmd.Wait()
		stop()
	}
	for lines := bufio.NewScanner(output); lines.Scan(); { // a login may print more
		if lines.Text() == "locked" || lines.Text() == "busy" {
			return release, lines.Text() == "busy", nil
		}
	}
	release()
	return nil, false, errHost.Because("%s cannot be locked", host)
}
