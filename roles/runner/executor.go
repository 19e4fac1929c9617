// This file re-exports the public names of the packages executor and supervisor.

package runner

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
)

// Types that package executor defines and documents.
type (
	Executor     = executor.Executor
	ExecutorFunc = executor.ExecutorFunc
	Exit         = executor.Exit
	Limits       = executor.Limits
	Process      = executor.Process
	Task         = executor.Task
)

// Environment forwards to [executor.Environment].
func Environment(t Task) []string { return executor.Environment(t) }

// NewContainers forwards to [executor.NewContainers].
func NewContainers(ctx context.Context, p Process, runtime, runArgs []string) (*executor.Containers, error) {
	return executor.NewContainers(ctx, p, runtime, runArgs)
}

// NewPrestarted forwards to [executor.NewPrestarted].
func NewPrestarted(p Process) *executor.Prestarted { return executor.NewPrestarted(p) }

// Supervise forwards to [supervisor.Supervise].
func Supervise() error { return supervisor.Supervise() }

// SuperviseAtInit can be the last argument of Process.Supervisor. Any program that imports this package becomes a job
// supervisor when it is started with this argument. That happens before most packages are initialized, and main does not run.
const SuperviseAtInit = supervisor.AtInit
