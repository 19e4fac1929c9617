// This file defines the keeper's configuration and the state that its environments share.

package keeper

import (
	"context"
	"errors"
	"log/slog"
	"os"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/restore"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/domains"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/readiness"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/revisions"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Config configures a keeper. The first three fields, Proxy, Machine, Logger and Dial are required.
type Config struct {
	Host    string     // the host's name
	Dir     string     // the absolute path of the keeper's folder
	Secrets string     // the folder with the secret files, laid out as PROJECT/NAME/SECRET
	Bind    string     // the default IP address of public ports
	Private string     // Private is the IP address for ports whose `listen` setting says "private". It is "" if the host has no private address.
	Ports   wire.Ports // the ports that serve domains; zero selects the defaults
	Proxy   *front.Front
	LogSize int64 // the size limit of each log in bytes; 0 selects the default
	Machine Machine
	Logger  *slog.Logger
	// Dial connects to other hosts.
	Dial domains.Dialer
	// WatchQueries reports the slow queries of a database until ctx is done. It may be nil.
	WatchQueries func(ctx context.Context, url string, report func(text string))
	// Succession upgrades the keeper in place by executing its binary again. A signal on the field Replace
	// triggers the upgrade. Both fields may be nil.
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
	workspace.Machine
	// ResticVersion fails if restic is missing or too old. In the latter case it returns the version too.
	ResticVersion() (restic.Version, error)
}

// ErrBusy means that the keeper cannot replace its binary now, because a command is running or a process is starting or stopping.
var ErrBusy = errors.New("a command is running")

// Succession lets a keeper replace its binary through exec, while keeping its child processes and open ports.
type Succession interface {
	// CheckSuccessor returns an error unless the binary on disk can replace the running keeper.
	CheckSuccessor(ctx context.Context) error
	// Replace replaces the keeper's process with the new binary, and returns only on failure. The
	// parameter "healthy" tells the new binary which service processes are healthy, by their keys.
	Replace(healthy []string) error
	// Inherited returns the keys of the service processes that were healthy when the keeper was upgraded,
	// as passed to Replace. It returns nil if this keeper was not started by an upgrade.
	Inherited() (healthy []string)
	process.Predecessor
	// Unclaimed reports whether an inherited process has not been adopted yet.
	Unclaimed() bool
	// Resume completes the keeper's upgrade, and kills the old keeper's processes that were not adopted.
	// Until it is called, the old keeper's proxy keeps serving with the routes that it last received.
	Resume() error
}

// host holds the state that all environments of the keeper share. Its fields never change, and each is safe for concurrent use.
type host struct {
	Config
	link      *uplink.Link
	ports     *ports.Host
	addresses *addresses
	listeners *domains.Listeners
	directory *domains.Directory
	readiness *readiness.Monitor
	lookups   *revisions.Lookups
	inherited *process.Inherited // inherited holds the processes that kept running while the keeper replaced its binary. It is nil after a normal start.

	dependencies dependencies
	drills       restore.DrillSlot
	images       staging.Images
}
