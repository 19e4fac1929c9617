// This file turns the process into a supervisor before the rest of the program is initialized.

package supervisor

import (
	"fmt"
	"os"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
)

// AtInit is a special command-line argument. If it is the last argument of a program that imports this package,
// the process runs as a supervisor from an init function, and never reaches main. This skips the initialization
// of the daemon's and the CLI's packages, which would take most of a supervisor's start-up time.
const AtInit = childmode.SuperviseArgument

func init() {
	childmode.Contain.Enter(runContain)
	childmode.Exec.Enter(runExec)
	childmode.AsOwner.Enter(runAsOwner)
	childmode.Supervise.Enter(runSupervise)
}

func runContain() int {
	status, err := contain()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	return status
}

func runExec() int    { return execute(forbidNewPrivileges) }
func runAsOwner() int { return execute(becomeOwner) }

// execute returns only if the command could not be executed.
func execute(prepare func() error) int {
	err := prepare()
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

// Environment returns the environment variables for a supervisor. None is inherited from the agent, because a job could read them.
func Environment() []string { return []string{"GOMAXPROCS=2", markName + "=1"} }
