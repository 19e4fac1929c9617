// Package daemon implements `forgeyard daemon`, which runs one member of the fleet. It assembles the daemon from its
// parts, in the same way for production and for test harnesses.
//
// Start reading at [Daemon.Start]. To run a daemon with your own modules, see package cmd/forgeyard/program.
//
// The command itself is in command.go. It reads the configuration, and provides the sockets, files, clock and exit
// function that a [Daemon] needs.
package daemon

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	charm "charm.land/log/v2"
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/asynclog"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/hangup"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/watchdog"
	"github.com/forgeyard/forgeyard/transport/echo"
	"github.com/forgeyard/forgeyard/transport/lookup"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// stopBound is how long a graceful shutdown may take. After a further stopGrace, a watchdog exits the process, even if the shutdown is stuck,
// for example on a hung file system. Otherwise the half-stopped daemon would keep voting, and could become a leader that does no work.
const (
	stopBound = 15 * time.Second
	stopGrace = 5 * time.Second
	// logBound is how long the process waits for its last log lines to be written.
	logBound = time.Second
)

// Command returns the `forgeyard daemon` command.
func Command(version model.Version) *cobra.Command { return CommandWith(version) }

// CommandWith returns the `forgeyard daemon` command for a program that embeds the daemon with its own modules.
func CommandWith(version model.Version, modules ...NewModule) *cobra.Command {
	return CommandWithOutside(version, func(out *Outside) { out.Modules = modules })
}

// CommandWithOutside is like CommandWith, for a program that also provides publishers or a deployment Loader. It calls
// adjust once, before the sockets are opened.
func CommandWithOutside(version model.Version, adjust func(*Outside)) *cobra.Command {
	var file, tokenFile string
	var bootstrap bool
	cmd := &cobra.Command{
		Use:   "daemon",
		Short: "Run a member of the fleet",
		Long: "Runs a daemon until SIGINT or SIGTERM; a second signal ends it at once. --bootstrap creates a new cluster, " +
			"once; --join-token-file joins an existing one.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, requestStop := context.WithCancel(cmd.Context())
			defer requestStop()
			var currentLogger atomic.Pointer[slog.Logger] // replaced by the configured logger once the configuration is read
			lines := asynclog.New(cmd.ErrOrStderr(), func(lost uint64) {
				currentLogger.Load().Warn("log lines dropped: output is blocked", "lines", lost)
			})
			defer lines.Close(logBound)
			currentLogger.Store(newLogger(lines, config.Log{}))
			exit := watchdog.Exit(func(code int, reason string) {
				currentLogger.Load().Error("shutting down this process", "reason", reason, "exit", code)
				lines.Flush(logBound)
			})
			watch := watchdog.Arm(ctx, stopBound+stopGrace, exit)
			defer watch.Disarm()
			watch.Enter("reading the configuration")
			loaded, err := config.Load(config.Options{
				File: file, Environ: os.Environ(), Flags: givenFlags(cmd), Search: config.SearchPath(),
			})
			if err != nil {
				return err
			}
			logger := newLogger(lines, loaded.Log)
			currentLogger.Store(logger)
			defer hangup.Handle(logger, requestStop)()
			for _, w := range loaded.Warnings {
				logger.Warn(w)
			}
			watch.Enter("reading the join token")
			token, err := readToken(tokenFile)
			if err != nil {
				return err
			}
			start := Start{Bootstrap: bootstrap, Token: token}
			out := Outside{Logger: logger, Version: version, Exit: exit, Phase: watch.Enter, ConfigWarnings: loaded.Warnings}
			adjust(&out)
			return run(ctx, requestStop, loaded.Config, start, out)
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration file (default: $FORGEYARD_CONFIG, "+strings.Join(config.SearchPath(), ", ")+")")
	cmd.Flags().BoolVar(&bootstrap, "bootstrap", false, "create a new cluster with this node as its first voter; refused over existing state")
	cmd.Flags().StringVar(&tokenFile, "join-token-file", "", "`file` with the token that forgeyard cluster add printed")
	for _, s := range config.Settings() {
		cmd.Flags().String(s.Flag, "", s.Doc)
	}
	return cmd
}

// readToken reads the join token from a file. If file is empty, there is no token.
func readToken(file string) (membership.Token, error) {
	if file == "" {
		return "", nil
	}
	text, err := textfile.Read(file)
	if err != nil {
		return "", fmt.Errorf("join token: %w", err)
	}
	token := membership.Token(userinput.Token(text))
	return token, token.Check()
}

// givenFlags returns the settings given on the command line, by dotted path.
func givenFlags(cmd *cobra.Command) map[string]string {
	given := map[string]string{}
	for _, s := range config.Settings() {
		if f := cmd.Flags().Lookup(s.Flag); f.Changed {
			given[s.Path] = f.Value.String()
		}
	}
	return given
}

// run opens the configured sockets and files, and runs the daemon until ctx is cancelled or the daemon fails. It then
// calls requestStop, which starts the shutdown watchdog, and stops the daemon. The caller must have set out.Logger,
// out.Version, out.Exit and out.Phase.
func run(ctx context.Context, requestStop func(), cfg config.Config, start Start, out Outside) (err error) {
	var names lookup.Cache
	out.Now, out.Tracer = time.Now, trace.Discard
	out.Probe = func(address string) (net.Conn, error) {
		return names.Dial(ctx, address, func(_ context.Context, address string) (net.Conn, error) { return echo.DialUDP(address) })
	}
	out.Lifeline = func(ctx context.Context, address string) (net.Conn, error) {
		return names.Dial(ctx, address, echo.DialTCP)
	}
	stopTracing, err := startTracing(cfg, out.Version.Version, out.Logger)
	if err != nil {
		return err
	}
	defer stopTracing()
	out.Phase("importing a restored state")
	if err := raftrecovery.UseTicket(ctx, cfg); err != nil {
		return err
	}
	out.Phase("opening sockets and files")
	if err := open(&out, cfg); err != nil {
		return errors.Join(err, out.close())
	}
	if file := os.Getenv("FORGEYARD_TRACE"); file != "" {
		f, err := trace.Open(file)
		if err != nil {
			return errors.Join(err, out.close())
		}
		defer func() { err = errors.Join(err, f.Close()) }()
		out.Tracer = f
		out.Applied = func(index uint64, hash [32]byte) {
			f.Trace(trace.Event{Kind: trace.Applied, Index: index, Hash: hex.EncodeToString(hash[:])})
		}
	}
	out.Actors.AllowCrash = os.Getenv(crashEnv) == "1" // for test harnesses only
	if out.Scheduler.LeaseTTL, err = leaseTTL(os.Getenv(leaseEnv)); err != nil {
		return errors.Join(err, out.close())
	}
	d := New(cfg, start, out)
	err = d.Start(ctx)
	if err == nil {
		select {
		case <-ctx.Done():
			out.Logger.Info("stopping")
		case err = <-d.Failed():
		}
	}
	requestStop()
	stopCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopBound)
	defer cancel()
	return errors.Join(err, d.Stop(stopCtx))
}

// open loads the certificate and binds the sockets. It checks the certificate first, so that a wrong one is reported
// before anything is created. After an error, the caller must call out.close.
func open(out *Outside, cfg config.Config) (err error) {
	distributed, tls := cfg.Cluster.Mode == config.Distributed, cfg.Cluster.TLS
	if distributed || cfg.API.TLS || exists(tls.Cert.Name) { // A standalone daemon needs a certificate only to serve agents.
		if out.Identity, err = pki.Load(tls.Cert.Name, tls.Key.Name, tls.CA.Name); err != nil {
			return err
		}
		if err := out.Identity.Usable(pki.KindNode, out.Now()); err != nil {
			return err
		}
	}
	for _, dir := range []string{cfg.DataDir, cfg.IdentityDir()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return cluster.ErrStoreFailed.Wrap(err, "the directory %s could not be created", dir)
		}
	}
	out.Admin, err = server.ListenAdmin(cfg.Admin.Socket)
	switch {
	case errors.Is(err, server.ErrAdminInUse):
		return cluster.ErrStoreInUse.Wrap(err, "")
	case err != nil:
		return errPort.Wrap(err, "admin.socket %s could not be opened", cfg.Admin.Socket)
	}
	if out.API, err = net.Listen("tcp", cfg.HTTP.Listen); err != nil {
		return portError("http.listen", cfg.HTTP.Listen, err)
	}
	if distributed {
		if out.Cluster, err = net.ListenPacket("udp", cfg.Cluster.Listen); err != nil {
			return portError("cluster.listen", cfg.Cluster.Listen, err)
		}
		// Open the early election's TCP listener after the API's, so that the API wins if both are configured with the same port.
		if cfg.Cluster.EarlyElection {
			if out.Lifelines, err = net.Listen("tcp", cfg.Cluster.Listen); err != nil {
				out.Logger.Warn("the TCP port of cluster.listen could not be opened; "+
					"without it, the other nodes take about 100 ms longer to notice a crash of this node", "error", err)
			}
		}
	}
	if out.Identity == nil {
		return nil
	}
	if out.Agents, err = net.ListenPacket("udp", cfg.Agents.Listen); err != nil {
		return portError("agents.listen", cfg.Agents.Listen, err)
	}
	return nil
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// errPort means that a socket could not be bound.
var errPort = &cluster.Error{
	Kind: cluster.Internal, Code: "FY-PORT-001", Message: "a listening socket could not be opened",
	Hint: "another process uses the port, or the address is not this machine's: `ss -lnptu` shows who; set another one",
}

func portError(setting, addr string, err error) error {
	return errPort.Wrap(err, "%s %s could not be opened", setting, addr)
}

// newLogger returns the daemon's logger, with the configured level and format.
func newLogger(w io.Writer, cfg config.Log) *slog.Logger {
	level, err := charm.ParseLevel(strings.ToLower(string(cfg.Level)))
	if err != nil {
		level = charm.InfoLevel
	}
	format := charm.TextFormatter
	if cfg.Format == "Json" {
		format = charm.JSONFormatter
	}
	return slog.New(charm.NewWithOptions(w, charm.Options{
		Level: level, ReportTimestamp: true, TimeFormat: time.RFC3339Nano, Formatter: format,
	}))
}
