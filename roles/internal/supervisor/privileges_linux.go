// This file keeps setuid programs and file capabilities from giving a container's processes more rights.

package supervisor

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// forbidNewPrivileges applies to the calling thread and to the programs that this thread starts. The caller must be locked
// to its thread, as it is while packages are initialized.
func forbidNewPrivileges() error {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("forbid new privileges: %w", err)
	}
	return nil
}
