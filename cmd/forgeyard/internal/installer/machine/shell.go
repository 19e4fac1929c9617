// This file runs commands on real machines, through the operator's own ssh, or directly if the target is this machine.

package machine

import (
	"bufio"
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/transport/shellword"
)

// Shell implements Machines.
type Shell struct{}

// Here is a special host name for the machine on which this program runs. No real machine can have this name.
const Here = "this machine"

//go:embed scripts
var scripts embed.FS

// remote returns the command that runs one of the embedded shell scripts as root on a machine.
func remote(ctx context.Context, host string, script Script, args ...string) (*exec.Cmd, error) {
	text, err := scripts.ReadFile("scripts/" + string(script) + ".sh")
	if err != nil {
		return nil, err
	}
	const prelude = "home=${DESTDIR:-}/opt/forgeyard PATH=$PATH:/usr/sbin:/sbin; umask 022\n"
	command := "sh -euc " + shellword.Quote(prelude+string(text)) + " " + string(script)
	for _, arg := range args {
		command += " " + shellword.Quote(arg)
	}
	command = `if [ "$(id -u)" = 0 ]; then ` + command + `; else sudo -n ` + command + `; fi`
	if needsNoLogin(ctx, host) {
		cmd := exec.CommandContext(ctx, "sh", "-c", command)
		cmd.Dir, cmd.Env = "/", []string{"PATH=" + os.Getenv("PATH")}
		return cmd, nil
	}
	// Run the command through sh, because the user's login shell may have a different syntax.
	command = "sh -c " + shellword.Quote(command)
	return exec.CommandContext(ctx, "ssh", "-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=5", host, command), nil
}

// Inspect implements Machines.
func (s Shell) Inspect(ctx context.Context, host string, paths []string) (State, error) {
	out, err := s.Run(ctx, host, inspect, nil, paths...)
	return parseState(out), err
}

// Run implements Machines.
func (Shell) Run(ctx context.Context, host string, script Script, input io.Reader, args ...string) ([]byte, error) {
	cmd, err := remote(ctx, host, script, args...)
	if err != nil {
		return nil, err
	}
	var out, errs bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = input, &out, &errs, time.Second
	// A child that keeps the output open, such as an ssh control master, does not fail the call.
	if err := cmd.Run(); err != nil && (cmd.ProcessState == nil || !cmd.ProcessState.Success()) {
		if text := strings.TrimSpace(errs.String()); text != "" && ctx.Err() == nil {
			return nil, errors.New(text)
		}
		return nil, errors.Join(ctx.Err(), err)
	}
	return out.Bytes(), nil
}

// Lock implements Machines.
func (Shell) Lock(ctx context.Context, host string) (release func(), err error) {
	// Keep the lock even if ctx is cancelled later. An upgrade that is interrupted by Ctrl-C needs the lock to roll back.
	holding, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, stop)()
	cmd, err := remote(holding, host, lock)
	if err != nil {
		stop()
		return nil, err
	}
	cmd.WaitDelay = time.Second
	input, noInput := cmd.StdinPipe()
	output, noOutput := cmd.StdoutPipe()
	if err := errors.Join(noInput, noOutput, cmd.Start()); err != nil {
		stop()
		return nil, err
	}
	release = func() {
		input.Close()
		defer time.AfterFunc(time.Second, stop).Stop() // Force the stop after a second, because a crashed host never closes the connection.
		_ = cmd.Wait()
		stop()
	}
	for lines := bufio.NewScanner(output); lines.Scan(); { // Skip anything that the login shell prints.
		switch lines.Text() {
		case "locked":
			return release, nil
		case "busy":
			release()
			return nil, ErrBusy
		}
	}
	release()
	return nil, fmt.Errorf("%s cannot be locked", host)
}
