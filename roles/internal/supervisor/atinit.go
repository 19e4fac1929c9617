// Becoming a supervisor before the rest of the program is initialized.

package supervisor

import (
	"fmt"
	"os"
)

// AtInit, as the last argument of a program that links this package, makes it a supervisor while Go
// still initializes packages; main never runs. Initializing the daemon's and the CLI's packages
// would be most of what starting a supervisor costs.
const AtInit = "--forgeyard-supervise-at-init"

func init() {
	if len(os.Args) == 2 && os.Args[1] == ContainAtInit {
		status, err := contain()
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		os.Exit(status)
	}
	if len(os.Args) >= 2 && os.Args[1] == ExecAtInit && os.Getpid() == 1 {
		err := forbidNewPrivileges()
		if err == nil {
			err = becomeCommand(os.Args[2:])
		}
		fmt.Fprintln(os.Stderr, err)
		os.Exit(*startStatus(err))
	}
	// The environment shows that an agent started it, and not a user who passes the argument on to a job.
	if len(os.Args) < 2 || os.Args[len(os.Args)-1] != AtInit || os.Getenv(markName) == "" {
		return
	}
	if err := Supervise(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

const markName = "FORGEYARD_SUPERVISOR"

// Environment is a supervisor's own. It has nothing of the agent's, because a job could read it.
func Environment() []string { return []string{"GOMAXPROCS=2", markName + "=1"} }
