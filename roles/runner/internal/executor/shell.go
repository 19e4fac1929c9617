// This file gives jobs the environment variables and exit statuses that a shell would.

package executor

import (
	"cmp"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// defaultPath is for an agent that was started without PATH.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Environment returns a task's variables as NAME=VALUE. Login variables such as HOME are set first, then the
// job's variables, then those that identify the attempt. Later values override earlier ones. Each name appears
// once, because programs handle duplicates differently. Only PATH, SHELL and TZ are inherited from the agent.
func Environment(t Task) []string {
	all := map[string]string{
		"HOME": cmp.Or(t.Home, t.Dir), "TMPDIR": cmp.Or(t.Temp, t.Dir), "PWD": t.Dir, "LANG": "C.UTF-8",
		"USER": userName(), "LOGNAME": userName(), "SHELL": loginShell(), "PATH": cmp.Or(os.Getenv("PATH"), defaultPath),
	}
	if zone, ok := os.LookupEnv("TZ"); ok {
		all["TZ"] = zone
	}
	t.addVariables(all)
	env := make([]string, 0, len(all))
	for _, name := range slices.Sorted(maps.Keys(all)) {
		env = append(env, name+"="+all[name])
	}
	return env
}

// addVariables adds the job's own variables, and those that identify the attempt.
func (t Task) addVariables(all map[string]string) {
	maps.Copy(all, t.Env)
	maps.Copy(all, map[string]string{
		"FORGEYARD_RUN": t.Run, "FORGEYARD_JOB": t.Job, "FORGEYARD_LEASE": t.Lease, "FORGEYARD_ATTEMPT": strconv.Itoa(t.Attempt),
	})
}

// userName returns the current user's name, or the numeric ID, since a container's user may have no name.
var userName = sync.OnceValue(func() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return strconv.Itoa(os.Getuid())
})

// loginShell returns the agent's SHELL, unless that is a service account's placeholder, such as nologin.
func loginShell() string {
	shell := os.Getenv("SHELL")
	if name := filepath.Base(shell); shell == "" || name == "nologin" || name == "false" {
		return model.Shell
	}
	return shell
}

// SignalStatus returns the exit status that a shell reports for the named signal, which is 128 plus its number. It
// returns nil for an unknown name.
func SignalStatus(name string) *int {
	for n := 1; n <= 64; n++ {
		if syscall.Signal(n).String() == name {
			status := 128 + n
			return &status
		}
	}
	return nil
}
