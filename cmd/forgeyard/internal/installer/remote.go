// Package installer is forgeyard fleet: it brings hosts to what the folder of forgeyard init describes, over the
// operator's own ssh. No daemon gets a login or root anywhere. Every step can be repeated, so an interrupted command
// is continued by running it again.
//
// This file: running a script on a host as root.
package installer

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

var (
	errBlocked = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-FLEET-002", Message: "the fleet cannot be changed now",
		Hint: "repeat the command when that is fixed; it goes on where it stopped",
	}
	errHost = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-FLEET-003", Message: "a machine has failed",
		Hint: "fix the cause and repeat the command; the machines after this one were not changed",
	}
)

// Installer works on one fleet.
type Installer struct {
	setup.Fleet
	Note func(format string, args ...any) // reports progress
	Show func(text string)                // shows lines that a host has written

	JobWait time.Duration // how long an agent's jobs may run before it is restarted
	// RestartKeepers lets an upgrade restart the keepers that cannot replace themselves, or whose flags have changed.
	RestartKeepers bool
	Restoring      *firststart.Restoring // see setup.Tickets
}

//go:embed scripts
var scripts embed.FS

func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// remote is the command that runs a script of the folder scripts.
func remote(ctx context.Context, host, script string, args ...string) (*exec.Cmd, error) {
	text, err := scripts.ReadFile("scripts/" + script + ".sh")
	if err != nil {
		return nil, err
	}
	command := "sh -euc " + quote(`home=${DESTDIR:-}/opt/forgeyard PATH=$PATH:/usr/sbin:/sbin; umask 022`+"\n"+string(text)) + " " + script
	for _, arg := range args {
		command += " " + quote(arg)
	}
	command = `if [ "$(id -u)" = 0 ]; then ` + command + `; else sudo -n ` + command + `; fi`
	if needsNoLogin(ctx, host) {
		cmd := exec.CommandContext(ctx, "sh", "-c", command)
		cmd.Dir, cmd.Env = "/", []string{"PATH=" + os.Getenv("PATH")}
		return cmd, nil
	}
	// The user's login shell may be any shell, and starts only sh.
	command = "sh -c " + quote(command)
	return exec.CommandContext(ctx, "ssh", "-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=5", host, command), nil
}

// run runs a script, and returns its standard output. The error is its standard error.
func run(ctx context.Context, host, script string, input io.Reader, args ...string) ([]byte, error) {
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

// change runs a script that changes the host.
func (in Installer) change(ctx context.Context, host, script string, input io.Reader, args ...string) (string, error) {
	out, err := run(ctx, host, script, input, args...)
	switch {
	case err == nil:
		return string(out), nil
	case ctx.Err() != nil:
		return "", ctx.Err()
	case strings.Contains(err.Error(), "\n"):
		in.Show(err.Error())
		return "", errHost.Because("%s: %s failed, as the lines above say", host, script)
	}
	return "", errHost.Because("%s: %v", host, err)
}
