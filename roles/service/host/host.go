// Package host implements the two processes of a machine that runs services: the keeper and the link. See
// docs/hosts.md.
package host

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/keeper"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/link"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/machine"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/slowqueries"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport"
)

var (
	errInUse = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-KEEPER-001", Message: "another keeper uses this folder", Hint: "stop it first, or choose another --dir",
	}
	errSetup = &cluster.Error{Kind: cluster.StorageFailure, Code: "FY-KEEPER-002", Message: "the keeper cannot start"}
)

// KeeperConfig configures Keep. Name, Dir and Logger are required.
type KeeperConfig struct {
	Name     string // the host's name, which services get as FORGEYARD_HOST
	Dir      string
	Secrets  string // the folder with the secret files, named PROJECT/NAME/SECRET; default: Dir/secrets
	Bind     string // the IP address on which public ports listen if their `listen` setting has none; default: all addresses
	Users    bool   // run each environment as a user of its own; needs root
	LinkUser string // the Unix user that the link process runs as, if different from the keeper's
	Logger   *slog.Logger
	// PrivateAddress is the IP address at which other hosts reach this one. `listen: private:PORT` and `uses` need it; default: Bind.
	PrivateAddress string
	// TrustedProxies lists the proxies whose forwarding headers are trusted. It is a comma-separated list of addresses, CIDR ranges,
	// "private" or "none". The default is "none".
	TrustedProxies string
	// ProxyProtocol lists the addresses and CIDR ranges from which the PROXY protocol is accepted, separated by commas.
	// The file model.BalancersFile in Dir overrides both, also while the keeper runs.
	ProxyProtocol string
	// ContainerRuntime is podman or docker with its global options; default: whichever is installed, Podman first.
	ContainerRuntime string
	ContainerArgs    string // extra options for the container runtime's `run` command
	// Images lists the environments that may run images, such as "shop/production,blog/*", or is "none"; default: all.
	Images string
	// LogSize is how much the host keeps of each environment's output, and of its request log, such as "1GiB"; default: 100MiB.
	LogSize string
	// HTTPPort and HTTPSPort serve the domains; default: 80 and 443.
	HTTPPort, HTTPSPort uint16
	// Replace asks the keeper to re-execute its binary with the same arguments, as for an upgrade. Its services keep running.
	Replace <-chan os.Signal
}

// Keep runs the keeper. When ctx is done, it drains and stops the services. If a load balancer checks the host, the keeper first
// keeps serving until the balancer has removed the host. That wait is limited to 30 s, or to the time in model.BalancerWaitFile.
func Keep(ctx context.Context, cfg KeeperConfig) error {
	if _, err := netip.ParseAddr(cfg.Bind); cfg.Bind != "" && err != nil {
		return errSetup.Because("--bind: %q is not an IP address", cfg.Bind).Hinted("give one without a port, such as 10.0.0.31")
	}
	private, err := privateAddress(cfg)
	if err != nil {
		return err
	}
	balancers, err := newBalancers(cfg)
	if err != nil {
		return err
	}
	ports := wire.Ports{HTTP: cmp.Or(int(cfg.HTTPPort), wire.UsualPorts().HTTP), HTTPS: cmp.Or(int(cfg.HTTPSPort), wire.UsualPorts().HTTPS)}
	if ports.HTTP == ports.HTTPS {
		return errSetup.Because("--http-port and --https-port are both %d", ports.HTTP).Hinted("give each a port of its own")
	}
	logSize := model.Memory(cfg.LogSize).Bytes()
	if cfg.LogSize != "" && logSize < 1<<20 {
		return errSetup.Because("--log-size: %.40q is not a size of at least 1MiB", cfg.LogSize).Hinted("write it like 100MiB or 2GiB")
	}
	var images []string
	for pattern := range strings.FieldsFuncSeq(cfg.Images, func(r rune) bool { return r == ',' || r == ' ' }) {
		if pattern != "none" && model.CheckName(strings.ReplaceAll(pattern, "*", "x")) != nil {
			return errSetup.Because("--images: %.140q is not an environment", pattern).Hinted("write it like shop/production,blog/* or none")
		}
		images = append(images, pattern)
	}
	if cfg.Users && os.Geteuid() != 0 {
		return errSetup.Because("only root can give each environment a user of its own").Hinted("start the keeper as root, or leave out --users")
	}
	dir, err := filepath.Abs(cfg.Dir)
	secrets := cmp.Or(cfg.Secrets, filepath.Join(dir, "secrets"))
	if err == nil {
		err = errors.Join(os.MkdirAll(dir, 0o755), os.MkdirAll(secrets, 0o700))
	}
	if err == nil && cfg.Users {
		err = errors.Join(os.Chmod(dir, 0o755), os.Chmod(secrets, 0o700))
	}
	if err != nil {
		return errSetup.Wrap(err, "the keeper cannot create its folders").Hinted("choose a --dir that this user can write to")
	}
	m, err := machine.Open(machine.Config{Dir: dir, Users: cfg.Users, Images: images, SecurePort: ports.HTTPS, Logger: cfg.Logger})
	if errors.Is(err, machine.ErrInUse) {
		return errInUse.Because("another keeper uses %s", dir)
	} else if err != nil {
		return errSetup.Wrap(err, "the keeper cannot take over its folder")
	}
	defer m.Close()
	m.UseRuntime(strings.Fields(cfg.ContainerRuntime), strings.Fields(cfg.ContainerArgs))
	listener, err := listen(dir, cfg.LinkUser)
	if err != nil {
		return errSetup.Wrap(err, "the keeper cannot open its socket")
	}
	cfg.Logger.Info("keeper started", "host", cfg.Name, "dir", dir)
	defer balancers.follow(filepath.Join(dir, model.BalancersFile), m.Proxy())()
	return keeper.Keep(context.WithoutCancel(ctx), keeper.Config{
		Host: cfg.Name, Dir: dir, Secrets: secrets, Bind: cfg.Bind, Private: private, Ports: ports, LogSize: logSize,
		Proxy: m.Proxy(), Machine: m, Succession: m, Replace: cfg.Replace, Stop: ctx.Done(), Logger: cfg.Logger,
		WatchQueries: slowqueries.Watch, Dial: new(net.Dialer).DialContext,
	}, listener)
}

// privateAddress returns the host's private address, or "" if there is none. It falls back to Bind unless Bind is public.
func privateAddress(cfg KeeperConfig) (string, error) {
	address, err := netip.ParseAddr(cmp.Or(cfg.PrivateAddress, cfg.Bind))
	switch {
	case cfg.PrivateAddress != "" && (err != nil || address.IsUnspecified()):
		return "", errSetup.Because("--private-address: %q is not the IP address of a specific network interface", cfg.PrivateAddress).
			Hinted("give one without a port, such as 10.0.0.31")
	case cfg.PrivateAddress != "" || address.IsPrivate() || address.IsLoopback():
		return address.String(), nil
	}
	return "", nil
}

// socketFolder returns the folder of the keeper's socket. Its permissions decide who may give orders to the keeper.
func socketFolder(dir string) string { return filepath.Join(dir, "link") }

// atSocket calls use() with a short path to the keeper's socket. The path goes through /proc, because a socket path is limited to 107 bytes.
func atSocket(dir string, use func(path string) error) error {
	folder, err := os.Open(socketFolder(dir))
	if err != nil {
		return err
	}
	defer folder.Close()
	err = use("/proc/self/fd/" + strconv.Itoa(int(folder.Fd())) + "/keeper.sock")
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		op.Addr = &net.UnixAddr{Net: "unix", Name: filepath.Join(folder.Name(), "keeper.sock")}
	}
	return err
}

func listen(dir, linkUser string) (listener *net.UnixListener, err error) {
	folder, mode, group := socketFolder(dir), fs.FileMode(0o700), -1
	if linkUser != "" {
		account, err := user.Lookup(linkUser)
		if err != nil {
			return nil, err
		}
		if group, err = strconv.Atoi(account.Gid); err != nil {
			return nil, err
		}
		mode = 0o750
	}
	if err := errors.Join(os.MkdirAll(folder, 0o700), os.Chown(folder, -1, group), os.Chmod(folder, mode)); err != nil {
		return nil, err
	}
	err = atSocket(dir, func(path string) error {
		_ = os.Remove(path) // the previous keeper may have left its socket
		if listener, err = net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path}); err != nil {
			return err
		}
		listener.SetUnlinkOnClose(false) // Do not unlink the socket on Close, because its path through /proc is no longer valid by then.
		return os.Chmod(path, 0o666)
	})
	return listener, err
}

// LinkConfig configures Link. All fields are required.
type LinkConfig struct {
	Endpoint *transport.Endpoint // the QUIC endpoint, which uses the host's certificate
	Daemons  []string            // the addresses of the daemons' ports for agents and hosts
	Dir      string              // the keeper's folder
	Build    string
	Logger   *slog.Logger
}

// Link connects the keeper to a daemon until ctx ends. Stopping it never affects a service.
func Link(ctx context.Context, cfg LinkConfig) {
	link.Run(ctx, link.Config{
		Endpoint: cfg.Endpoint, Daemons: cfg.Daemons, Build: cfg.Build, Logger: cfg.Logger,
		DialKeeper: func(ctx context.Context) (net.Conn, error) { return dialKeeper(ctx, cfg.Dir) },
	})
}

func dialKeeper(ctx context.Context, dir string) (conn net.Conn, err error) {
	err = atSocket(dir, func(path string) error {
		conn, err = new(net.Dialer).DialContext(ctx, "unix", path)
		return err
	})
	return conn, err
}
