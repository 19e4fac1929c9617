// This file turns the process into a supervisor before the rest of the program is initialized.

package supervisor

import (
	"fmt"
	"os"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
)

// AtInit is the last argument that turns a program that links this package into a supervisor, while Go
// still initializes packages. Its main function never runs. Initializing the daemon's and the CLI's packages
// would be most of what starting a supervisor costs.
const AtInit = childmode.SuperviseArgument

func init() {
	childmode.Contain.Enter(runContain)
	childmode.Exec.Enter(runExec)
	childmode.Supervise.Enter(runSupervise)
}

func runContain() int {
	status, err := contain()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	return status
}

// runExec returns only if the command could not be executed.
func runExec() int {
	err := forbidNewPrivileges()
	if err == nil {
		err = becomeCommand(os.Args[2:])
	}
	fmt.Fprintln(os.Stderr, err)
	return *startStatus(err)
}

func runSupervise() int {
	if err := Supervise(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

const markName = childmode.SupervisorVariable

// Environment returns a supervisor's environment. It inherits nothing from the agent, because a job could read it.
func Environment() []string { return []string{"GOMAXPROCS=2", markName + "=1"} }
