// Package host implements `forgeyard host keep` and `forgeyard host run`: the two processes of a machine that runs
// services.
package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	charm "charm.land/log/v2"
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/asynclog"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/dialing"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/hangup"
	"github.com/forgeyard/forgeyard/roles/service/host"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const defaultDir = "/var/lib/forgeyard-host"

// newLogger returns a log that drops lines rather than block a process whose standard error is not read.
func newLogger(cmd *cobra.Command) (logger *slog.Logger, flush func()) {
	lines := asynclog.New(cmd.ErrOrStderr(), func(lost uint64) { logger.Warn("log lines dropped: output is blocked", "lines", lost) })
	logger = slog.New(charm.NewWithOptions(lines, charm.Options{ReportTimestamp: true, TimeFormat: time.RFC3339Nano}))
	return logger, func() { lines.Close(time.Second) }
}

// KeepCommand returns `forgeyard host keep`.
func KeepCommand() *cobra.Command {
	var cfg host.KeeperConfig
	cmd := &cobra.Command{
		Use: "keep", Short: "Run this machine's services and their public ports", Args: cobra.NoArgs,
		Long: "Starts, probes and restarts the services that are deployed to this machine, and owns their public ports. " +
			"It needs no daemon; `forgeyard host run` tells it what to run. " +
			"On SIGINT or SIGTERM it waits up to 30 s for a balancer that checks this host to remove it, and then drains and stops the services. " +
			"On SIGUSR2 it executes its binary anew once no rollout, watch or command runs, and no service notices.",
		Example: "  forgeyard host keep --dir ~/host --bind 10.0.0.31",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			syscall.Umask(0o022) // Services that run as other users must be able to read their files. Private files get an explicit mode.
			var flush func()
			cfg.Logger, flush = newLogger(cmd)
			defer flush()
			if cfg.Name == "" {
				if cfg.Name, err = os.Hostname(); err != nil {
					return err
				}
			}
			replace := make(chan os.Signal, 1)
			signal.Notify(replace, syscall.SIGUSR2)
			defer signal.Stop(replace)
			cfg.Replace, cfg.PrivateAddress = replace, cmp.Or(cfg.PrivateAddress, os.Getenv("FORGEYARD_PRIVATE_ADDRESS"))
			ctx, stop := context.WithCancel(cmd.Context())
			defer stop()
			defer hangup.Handle(cfg.Logger, stop)()
			return host.Keep(ctx, cfg)
		},
	}
	f := cmd.Flags()
	f.StringVar(&cfg.Dir, "dir", defaultDir, "`directory` for revisions, data, output and state")
	f.StringVar(&cfg.Secrets, "secrets-dir", "", "`directory` with the files PROJECT/NAME/SECRET (default DIR/secrets)")
	f.StringVar(&cfg.Bind, "bind", "", "IP `address` for public ports whose listen names none (default: all)")
	// The systemd unit passes this value in FORGEYARD_PRIVATE_ADDRESS instead. After a downgrade, an older
	// binary ignores an unknown variable, but it would reject an unknown flag.
	f.StringVar(&cfg.PrivateAddress, "private-address", "",
		"IP `address` for listen: private:PORT and for uses (default: $FORGEYARD_PRIVATE_ADDRESS, or --bind if that is private)")
	f.StringVar(&cfg.Name, "name", "", "what services get as FORGEYARD_HOST (default: the machine's name)")
	f.BoolVar(&cfg.Users, "users", false, "run each environment as a user of its own; needs root")
	f.StringVar(&cfg.TrustedProxies, "trusted-proxies", "",
		"whose X-Forwarded-* headers count: a `list` of addresses, CIDR ranges and private, or none (the default)")
	f.StringVar(&cfg.ProxyProtocol, "proxy-protocol", "",
		"`list` of the addresses and CIDR ranges of balancers that may use the PROXY protocol")
	f.StringVar(&cfg.ContainerRuntime, "container-runtime", "",
		"`command` that runs images, with its global options (default: the one used last, or else podman or docker)")
	f.StringVar(&cfg.ContainerArgs, "container-args", "", "further `options` of its run command, such as \"--memory 2g\"")
	f.StringVar(&cfg.Images, "images", "", "`list` of the environments that may run images, such as shop/production,blog/* or none (default: all)")
	f.StringVar(&cfg.LogSize, "log-size", "", "`size` limit for each environment's output, and for its request log (default 100MiB)")
	f.Uint16Var(&cfg.HTTPPort, "http-port", 80, "HTTP `port` for domains, redirects to HTTPS and ACME challenges")
	f.Uint16Var(&cfg.HTTPSPort, "https-port", 443, "HTTPS `port` for domains with a certificate")
	f.StringVar(&cfg.LinkUser, "link-user", "", "user `account` of forgeyard host run, if it differs from this process's")
	return cmd
}

// UserCommand returns `forgeyard host user`.
func UserCommand() *cobra.Command {
	var change host.UserChange
	cmd := &cobra.Command{
		Use: "user PROJECT/NAME", Short: "Show or change the user that runs an environment here", Args: cobra.ExactArgs(1),
		Long: "Run it as root on the host. A change converts the owners of the environment's data and volumes, so stop the environment first. " +
			"If the command is interrupted, the environment does not start until you have repeated it.",
		Example: "  forgeyard host user shop/production --namespace",
		RunE: func(cmd *cobra.Command, args []string) error {
			change.Environment = args[0]
			user, namespace, err := host.ChangeUser(change)
			if err != nil {
				return err
			}
			containers := "use the host's user ids"
			if namespace {
				containers = "get a user namespace of their own under Podman"
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s runs as the user %s, and its containers %s\n", change.Environment, user, containers)
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&change.Dir, "dir", defaultDir, "the keeper's `directory`")
	f.StringVar(&change.Account, "account", "", "run the environment as this `account` of the machine")
	f.BoolVar(&change.Namespace, "namespace", false, "give its containers a user namespace of their own; needs Podman")
	return cmd
}

// AddressCommand returns `forgeyard host address`.
func AddressCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use: "address IP", Short: "Give the running keeper another private address", Args: cobra.ExactArgs(1),
		Long: "Run it as the keeper's user, and also change the keeper's --private-address for its next start; forgeyard fleet apply does both. " +
			"No service is interrupted, because the ports stay open on the former address until that start.",
		Example: "  forgeyard host address 10.0.0.31",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := host.ChangeAddress(cmd.Context(), dir, args[0]); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "the keeper has the private address %s\n", args[0])
			return err
		},
	}
	cmd.Flags().StringVar(&dir, "dir", defaultDir, "the keeper's `directory`")
	return cmd
}

// idle is how long a daemon may be silent before the host reconnects to another one. It is twice an agent's timeout,
// because a host counts as absent while it reconnects.
const idle = 3 * time.Second

// RunCommand returns `forgeyard host run`.
func RunCommand(build string) *cobra.Command {
	var daemons []string
	var dir, cert, key, ca string
	cmd := &cobra.Command{
		Use: "run", Short: "Connect this machine's keeper to the fleet", Args: cobra.NoArgs,
		Long: "Passes each environment's desired state and files from a daemon to `forgeyard host keep`, and returns its reports. It stores nothing, " +
			"and stopping it never affects a service. It needs a certificate from `forgeyard pki issue host`.",
		Example: "  forgeyard host run --dir ~/host --endpoints 10.0.0.11:7444,10.0.0.12:7444",
		RunE: func(cmd *cobra.Command, _ []string) error {
			logger, flush := newLogger(cmd)
			defer flush()
			identity, err := loadIdentity(cert, key, ca)
			if err != nil {
				return err
			}
			endpoint, err := dialing.Open(identity, idle, logger)
			if err != nil {
				return err
			}
			ctx, stop := context.WithCancel(cmd.Context())
			var warnings sync.WaitGroup
			defer warnings.Wait()
			defer stop()
			defer hangup.Handle(logger, stop)()
			warnings.Go(func() { identity.WarnOfExpiry(ctx, logger, time.Now) })
			order := slices.Clone(daemons)
			// Shuffle the endpoints, to spread the hosts over the daemons.
			rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
			logger.Info("link started", "host", identity.Subject().ID)
			host.Link(ctx, host.LinkConfig{Endpoint: endpoint, Daemons: order, Dir: dir, Build: build, Logger: logger})
			return endpoint.Close()
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&daemons, "endpoints", []string{"127.0.0.1:7444"}, "addresses at which daemons accept agents, tried in random order")
	f.StringVar(&dir, "dir", defaultDir, "the keeper's `directory`")
	f.StringVar(&cert, "cert", "host.crt", "the host's certificate")
	f.StringVar(&key, "key", "host.key", "the host's private key")
	f.StringVar(&ca, "ca", "ca.crt", "certificate of the cluster's authority")
	return cmd
}

func loadIdentity(cert, key, ca string) (*pki.Identity, error) {
	identity, err := pki.Load(cert, key, ca)
	if unread := (*pki.Error)(nil); errors.As(err, &unread) && errors.Is(err, fs.ErrNotExist) {
		return nil, unread.Wrap(unread.Err, "a host needs a certificate, its key and the authority's certificate").
			Hinted("create them where ca.key is: forgeyard pki issue host NAME; then name them here with --cert, --key and --ca, and daemons with --endpoints")
	} else if err != nil {
		return nil, err
	}
	return identity, identity.Usable(pki.KindHost, time.Now())
}
