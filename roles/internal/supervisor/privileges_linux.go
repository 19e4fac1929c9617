// This file keeps setuid programs and file capabilities from giving a container's processes more rights.

package supervisor

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// forbidNewPrivileges sets no_new_privs, so that setuid programs cannot gain privileges. It affects only the calling OS thread and the
// programs that this thread starts. The goroutine must therefore be locked to its thread, which is the case during package initialization.
func forbidNewPrivileges() error {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("forbid new privileges: %w", err)
	}
	return nil
}
