// Package agent implements `forgeyard agent`, which runs the jobs that daemons lease to it.
package agent

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"time"

	charm "charm.land/log/v2"
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/asynclog"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/dialing"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/hangup"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/watchdog"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// stopBound is how long an agent may take to stop, beyond its jobs' grace period, before its process is forced to exit.
// The jobs' supervisors exit with it.
const stopBound = 20 * time.Second

// logBound is how long the process waits for its last log lines to be written.
const logBound = time.Second

// Command returns `forgeyard agent`.
func Command(build string) *cobra.Command {
	cfg := runner.AgentConfig{Build: build}
	var cert, key, ca string
	var containers containerFlags
	limits := runner.Limits{}.WithDefaults()
	cacheSpace := size(10 << 30)
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Run an agent that executes jobs",
		Long: "Runs an agent until SIGINT or SIGTERM. Running jobs then have --grace to finish. A second signal stops them at once, " +
			"and a third stops the agent. It needs a certificate from `forgeyard pki issue agent` and the agent address of at least one daemon.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			ctx, shutDown := context.WithCancel(cmd.Context())
			defer shutDown()
			syscall.Umask(0o022) // Source files must keep their modes under any inherited umask. The agent's own files are created private.
			lines := asynclog.New(cmd.ErrOrStderr(), func(lost uint64) {
				cfg.Logger.Warn("log lines dropped: output is blocked", "lines", lost)
			})
			defer lines.Close(logBound)
			cfg.Logger = slog.New(charm.NewWithOptions(lines, charm.Options{ReportTimestamp: true, TimeFormat: time.RFC3339Nano}))
			defer hangup.Handle(cfg.Logger, shutDown)()
			exit := watchdog.Exit(func(code int, reason string) {
				cfg.Logger.Error("shutting down this process", "reason", reason, "exit", code)
				lines.Flush(logBound)
			})
			watch := watchdog.Arm(ctx, cfg.Grace+stopBound, exit)
			defer watch.Disarm()
			watch.Enter("reading the certificate")
			identity, err := pki.Load(cert, key, ca)
			if err != nil {
				return withSetupHint(err)
			}
			if err := identity.Usable(pki.KindAgent, time.Now()); err != nil {
				return err
			}
			// Use /proc/self/exe, which still refers to this binary after an upgrade has replaced the file.
			process := runner.Process{Supervisor: []string{"/proc/self/exe", cmd.Name(), superviseName, runner.SuperviseAtInit}, Limits: limits}
			watch.Enter("asking the container runtime")
			if err := containers.apply(ctx, &cfg, process); err != nil {
				return err
			}
			watch.Enter("opening sockets and files")
			endpoint, err := dialing.Open(identity, idle, cfg.Logger)
			if err != nil {
				return err
			}
			defer func() {
				watch.Enter("closing the socket")
				err = errors.Join(err, endpoint.Close())
			}()
			// Shuffle the endpoints, so that the loss of one daemon affects only some agents.
			rand.Shuffle(len(cfg.Endpoints), func(i, j int) {
				cfg.Endpoints[i], cfg.Endpoints[j] = cfg.Endpoints[j], cfg.Endpoints[i]
			})
			processes := runner.NewPrestarted(process)
			defer func() {
				watch.Enter("stopping the idle supervisor")
				processes.Close()
			}()
			cfg.Executor, cfg.Disk, cfg.DiskFree = processes, limits.Disk, limits.DiskFree
			cfg.CacheSpace = cmp.Or(int64(cacheSpace), -1) // On the command line 0 disables the cache, which the configuration expresses as -1.
			if os.Getenv(unsupervisedEnv) == "1" {
				cfg.Executor = runner.ExecutorFunc(unsupervised)
			}
			hurried, hurry := context.WithCancel(context.WithoutCancel(ctx))
			defer hurry()
			hurriedWatch := watchdog.Arm(hurried, stopBound, exit)
			defer hurriedWatch.Disarm()
			cfg.Phase = func(part string) { watch.Enter(part); hurriedWatch.Enter(part) }
			cfg.Dialer = runner.QUIC{Endpoint: endpoint}
			a, err := runner.NewAgent(cfg)
			if err != nil {
				return err
			}
			cfg.Logger.Info("agent started", "agent", identity.Subject().ID, "session", a.Session(), "slots", cfg.Slots)
			defer onSignals(shutDown, func() { a.Hurry(); hurry() })()
			var warnings sync.WaitGroup
			defer warnings.Wait()
			running, stopWarnings := context.WithCancel(ctx)
			defer stopWarnings()
			warnings.Go(func() { identity.WarnOfExpiry(running, cfg.Logger, time.Now) })
			return a.Run(ctx)
		},
	}
	cmd.AddCommand(supervise())
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Endpoints, "endpoints", []string{"127.0.0.1:7444"}, "addresses at which daemons accept agents, tried in random order")
	f.StringVar(&cfg.Dir, "dir", "/var/lib/forgeyard-agent", "the agent's own directory")
	f.IntVar(&cfg.Slots, "slots", 1, "maximum number of jobs that run at the same time")
	f.StringSliceVar(&cfg.Labels, "label", nil, "labels of this agent, which jobs can require")
	f.StringVar(&cfg.SecretsDir, "secrets-dir", "", "`directory` with one file for each secret that jobs may request")
	f.DurationVar(&cfg.Grace, "grace", 30*time.Second, "how long running jobs may continue after the agent is told to stop")
	f.IntVar(&limits.Processes, "max-processes", 1024, "maximum number of processes of one job")
	f.Var((*size)(&limits.Disk), "max-disk", "maximum disk space of one job in bytes, including its caches")
	f.Var(&cacheSpace, "max-cache", "maximum size in bytes of the caches kept between jobs; 0 disables caching")
	f.Var((*size)(&limits.DiskFree), "min-disk-free",
		"free bytes to keep on the disk of --dir; with less, the largest jobs are killed, and with less than half, logs pause")
	containers.declare(cmd)
	f.StringVar(&cert, "cert", "agent.crt", "the agent's certificate")
	f.StringVar(&key, "key", "agent.key", "the agent's private key")
	f.StringVar(&ca, "ca", "ca.crt", "certificate of the cluster's authority")
	return cmd
}

// withSetupHint adds a hint to the error about an agent's missing files. The hint lists the files, and the command that writes them.
func withSetupHint(err error) error {
	var unread *pki.Error
	if !errors.As(err, &unread) || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return unread.Wrap(unread.Err, "an agent needs a certificate, its key and the authority's certificate").
		Hinted("create them where ca.key is: forgeyard pki issue agent NAME; then name them here with --cert, --key and --ca, and daemons with --endpoints")
}

// idle is how long a daemon may be silent before an agent disconnects. If all agents are connected to a daemon that has
// died, no work starts until they reconnect. A crash may cost 3 s in total, which must cover the keep-alive interval,
// this timeout from the first unanswered probe, and the new connection.
//
// A short timeout is cheap. QUIC repeats a lost probe within milliseconds. A machine that stalls for 1.5 s needs a
// handshake and a resync, but its jobs continue, because leases belong to the agent and not to the connection.
const idle = 1500 * time.Millisecond
