// This file opens the backup's repository, and runs programs for it.

package fleetbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	services "github.com/forgeyard/forgeyard/roles/service/model"
)

// snapshotHost is the restic host name of the fleet's snapshots. It cannot collide with an environment's name, because those contain a slash.
const snapshotHost = "fleet"

// lockPatience is how long a backup waits for the restic repository's lock. It is short, because a
// waiting backup blocks garbage collection. Giving up costs little, since the next backup is due soon.
const lockPatience = 10 * time.Second

// Errors of [Repository.Fetch] that callers tell apart.
var (
	ErrPassword = restic.ErrPassword // the password does not open the repository
	// ErrForked means that the repository has diverging backup histories. An operator must choose one of the snapshots listed in the error.
	ErrForked = restorepoint.ErrForked
)

// Repository is a repository of restic.
type Repository struct {
	Address string            `json:"repository"`
	Secrets map[string]string `json:"secrets"` // restic's variables, such as RESTIC_PASSWORD
}

// Check validates the repository with the same rules as an environment's backup repository. Those
// rules prevent a caller from making restic run a command on a daemon's machine.
func (r Repository) Check() error {
	backup := services.Backup{Repository: r.Address, Secrets: slices.Sorted(maps.Keys(r.Secrets))}
	err := services.Settings{Name: "fleet/backup", Hosts: []string{"any"}, Backup: &backup}.Validate()
	if err == nil {
		return nil
	}
	text := strings.TrimPrefix(err.Error(), "backup.")
	for i, name := range backup.Secrets { // name the secret in the error, because an index means nothing in a .env file
		text = strings.Replace(text, fmt.Sprintf("secrets[%d]", i), fmt.Sprintf("the variable %.40q", name), 1)
	}
	return errors.New(text)
}

// client returns a restic client that works in dir, and creates that folder.
func (r Repository) client(program *restic.Program, dir string) (restic.Client, error) {
	path, version, err := program.Find()
	if err != nil {
		return restic.Client{}, err
	}
	cache, err := filepath.Abs(filepath.Join(dir, "cache"))
	if err != nil {
		return restic.Client{}, err
	}
	run := func(ctx context.Context, call restic.Call) error {
		if call.Target != "" {
			call.Args = append(call.Args, "--target", call.Target)
		}
		call.Env["RESTIC_CACHE_DIR"], call.Env["TMPDIR"] = cache, cache
		cmd := exec.CommandContext(ctx, path, call.Args...)
		cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = dir, call.Input, call.Output, call.Errors
		return runProgram(cmd, call.Env)
	}
	access := restic.Access{Address: r.Address, Secrets: r.Secrets, Of: snapshotHost, InitCommand: setUpCommand, Log: io.Discard}
	return restic.Client{Access: access, Version: version, Dir: dir, Run: run, LockPatience: lockPatience}, os.MkdirAll(cache, 0o700)
}

// runProgram runs cmd with the variables in env, and inherits only PATH and the TLS settings. Other inherited variables could hold credentials,
// such as the artifact store's. With those, a backup or a restore drill could succeed even if the recovery file's own credentials do not work.
func runProgram(cmd *exec.Cmd, env map[string]string) error {
	for _, name := range []string{"PATH", "SSL_CERT_FILE", "SSL_CERT_DIR", "PGSSLMODE", "PGSSLROOTCERT", "PGSSLCERT", "PGSSLKEY"} {
		if value, set := os.LookupEnv(name); set {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
	}
	for name, value := range env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	cmd.SysProcAttr, cmd.WaitDelay = cmp.Or(cmd.SysProcAttr, endsWithParent()), 3*time.Second
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	runtime.LockOSThread() // stay on this thread, because the child gets its parent-death signal as soon as the starting thread exits
	defer runtime.UnlockOSThread()
	return cmd.Run()
}
