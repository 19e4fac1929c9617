// This file defines the keeper's configuration and the state that its environments share.

package keeper

import (
	"context"
	"errors"
	"log/slog"
	"os"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/domains"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/readiness"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/revisions"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Config configures a keeper. The first three fields, Proxy, Machine and Logger are required.
type Config struct {
	Host    string     // the host's name
	Dir     string     // the absolute path of the keeper's folder
	Secrets string     // holds PROJECT/NAME/SECRET
	Bind    string     // the default IP address of public ports
	Private string     // the IP address of public ports whose `listen` says private; "": there is none
	Ports   wire.Ports // the ports that serve domains; zero selects the defaults
	Proxy   *front.Front
	LogSize int64 // the size limit of each log in bytes; 0 selects the default
	Machine Machine
	Logger  *slog.Logger
	// Succession re-executes the keeper's binary each time the channel Replace receives a signal. Both fields may be nil.
	Succession Succession
	Replace    <-chan os.Signal
	// Closing Stop begins a planned stop: the keeper waits until a load balancer has removed the host, and then exits. It may be nil.
	Stop <-chan struct{}
}

// Machine is the keeper's interface to the operating system, except for files. Package machine implements it, and package hosttest simulates it.
type Machine interface {
	process.Machine
	ports.Network
	revisions.Machine
	Disks
	data.Machine
	// ResticVersion fails if restic is missing or too old. In the latter case it returns the version too.
	ResticVersion() (restic.Version, error)
}

// ErrBusy means that the keeper cannot replace its binary now, because a command is running or a process is starting or stopping.
var ErrBusy = errors.New("a command is running")

// Succession lets a keeper replace its binary through exec, while keeping its child processes and open ports.
type Succession interface {
	// CheckSuccessor fails unless the binary on disk can take over.
	CheckSuccessor(ctx context.Context) error
	// Replace executes the new binary, and returns only on failure. The parameter healthy lists the keys of the healthy process units.
	Replace(healthy []string) error
	// Inherited returns the keys of the healthy process units that the previous binary passed to Replace, or nil if there was no upgrade.
	Inherited() (healthy []string)
	process.Predecessor
	// Unclaimed reports whether an inherited process has not been adopted yet.
	Unclaimed() bool
	// Resume kills the inherited processes that were not adopted. Until then, the previous binary's proxy serves with
	// its last routes.
	Resume() error
}

// host holds the state that all environments of the keeper share. Its fields never change, and each is safe for concurrent use.
type host struct {
	Config
	link      *uplink.Link
	ports     *ports.Host
	addresses *addresses
	listeners *domains.Listeners
	readiness *readiness.Monitor
	inherited *process.Inherited // the processes that the keeper's previous binary left running; nil unless this binary has replaced another

	dependencies dependencies
}
