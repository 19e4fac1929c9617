// This file detects whether a host is the machine on which the installer runs.

package machine

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// needsNoLogin reports whether a host is this machine, and this user can become root without ssh.
func needsNoLogin(ctx context.Context, host string) bool {
	if host == Here {
		return true
	}
	if runtime.GOOS != "linux" {
		return false
	}
	// The ssh configuration can map a name such as localhost to another machine, for example a virtual one.
	settings, err := exec.CommandContext(ctx, "ssh", "-G", host).Output()
	if !errors.Is(err, exec.ErrNotFound) && !connectsDirectly(string(settings), host) {
		return false
	}
	return setup.IsThisMachine(ctx, host) && (os.Geteuid() == 0 || exec.CommandContext(ctx, "sudo", "-n", "true").Run() == nil)
}

// connectsDirectly reports whether the output of `ssh -G` shows a direct connection to the named host.
func connectsDirectly(settings, host string) bool {
	values := map[string]string{}
	for line := range strings.Lines(settings) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		values[name] = value
	}
	return strings.EqualFold(values["hostname"], host) && values["port"] == "22" && values["proxyjump"]+values["proxycommand"] == ""
}
