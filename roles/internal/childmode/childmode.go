// Package childmode lists every way in which a Forgeyard binary starts itself as a helper process.
//
// Such a child never reaches main. The package that implements a mode calls [Mode.Enter] from its init function, which
// takes over the process if its arguments and environment select that mode. There are three reasons for this:
//
//   - A program that embeds Forgeyard, and every test binary, can act as the child without any code of its own.
//   - The child starts quickly, because most other packages are never initialized.
//   - Go runs init functions on the main thread, whose namespaces [Confine] has to change.
//
// A child's standard streams and exit status belong to its mode. Other packages' init functions may run in it first.
//
// The arguments and variables in the table are a stable interface, because during an upgrade a running process of one Forgeyard release starts the binary of
// another. The product has no other init functions; a test enforces that.
package childmode

import "os"

// These arguments and environment variables select a mode.
const (
	SuperviseArgument = "--forgeyard-supervise-at-init"
	ContainArgument   = "--forgeyard-contain-at-init"
	ExecArgument      = "--forgeyard-exec-at-init"
	AsOwnerArgument   = "--forgeyard-as-owner-at-init"
	ConfineArgument   = "--forgeyard-confine-at-init"
	SQLiteArgument    = "--forgeyard-sqlite-at-init"
	JournalArgument   = "--forgeyard-journal-at-init"
	WorkerArgument    = "--forgeyard-module-worker"

	SupervisorVariable = "FORGEYARD_SUPERVISOR"
	WorkerVariable     = "FORGEYARD_MODULE_WORKER"
	ProxyVariable      = "FORGEYARD_PROXY"
	FormatsVariable    = "FORGEYARD_ASK_ESTATE"
)

// Mode is one kind of helper process.
type Mode int

// These are the modes. The comment on each names the package that implements it.
const (
	// Supervise runs the processes of one job or service, and kills what they leave behind (roles/internal/supervisor).
	Supervise Mode = iota
	// Contain is the mode in which this binary runs as the first process of a service's container (roles/internal/supervisor).
	Contain
	// Exec is the first process of a job's container. It forbids new privileges, and then executes the job's command
	// (roles/internal/supervisor).
	Exec
	// Confine runs a program in a user namespace that has only the given folders (roles/service/internal/host/confine).
	Confine
	// Proxy serves the public ports of a host (roles/service/internal/host/proxy).
	Proxy
	// PrintFormats prints the state formats that this binary accepts from a running keeper during an upgrade (roles/service/internal/host/machine).
	PrintFormats
	// ModuleWorker runs WebAssembly modules for a daemon (roles/deploy/internal/wasmhost).
	ModuleWorker
	// SQLite copies or checks the databases in a service's volumes (roles/service/internal/host/sqlite).
	SQLite
	// AsOwner executes a command in a container as the owner of the working directory (roles/internal/supervisor).
	AsOwner
	// Journal records or replays the changes of a service's volumes (roles/service/internal/host/journal).
	Journal
)

// invocation describes how a process was started. Its args do not include the program's name.
type invocation struct {
	args   []string
	getenv func(string) string
	pid    int
}

// selectedBy is the table of how each mode is selected.
func (m Mode) selectedBy(in invocation) bool {
	count := len(in.args)
	first := func(argument string) bool { return count > 0 && in.args[0] == argument }
	last := func(argument string) bool { return count > 0 && in.args[count-1] == argument }
	set := func(variable string) bool { return in.getenv(variable) != "" }
	switch m {
	case Supervise:
		// The environment variable proves that an agent or a keeper started the process. The argument alone could come from a user's job.
		return last(SuperviseArgument) && set(SupervisorVariable)
	case Contain:
		return first(ContainArgument) && count == 1
	case Exec:
		return first(ExecArgument) && in.pid == 1
	case AsOwner:
		return first(AsOwnerArgument) && count > 1
	case Confine:
		return first(ConfineArgument) && count == 2
	case SQLite:
		return first(SQLiteArgument) && count == 2
	case Journal:
		return first(JournalArgument) && count == 2
	case Proxy:
		return set(ProxyVariable) && count == 2
	case PrintFormats:
		return set(FormatsVariable)
	case ModuleWorker:
		return first(WorkerArgument) && count == 1 && set(WorkerVariable)
	}
	return false
}

// Enter calls run and exits with its result, if this process was started in mode m. Otherwise it does nothing.
func (m Mode) Enter(run func() (status int)) {
	if len(os.Args) > 0 && m.selectedBy(invocation{args: os.Args[1:], getenv: os.Getenv, pid: os.Getpid()}) {
		os.Exit(run())
	}
}
