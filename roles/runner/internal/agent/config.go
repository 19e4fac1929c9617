// This file defines the agent's configuration, its defaults, and the labels derived from it.

package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const defaultCacheSpace = 10 << 30

// spareLogs is the number of extra logs that fit in the default LogSpace, beyond one per job slot. Each is counted at the maximum size.
const spareLogs = 16

// AgentConfig holds an agent's settings and dependencies.
type AgentConfig struct {
	Endpoints []string // host:port addresses on which the daemons accept agents, tried in turn; a host name may resolve to several
	Dialer    wire.Dialer
	Resolve   func(ctx context.Context, host string) ([]string, error) // Resolve defaults to the system's resolver.
	Dir       string                                                   // the agent's data directory, which only one process may use
	Slots     int                                                      // the maximum number of concurrent jobs, from 1 to MaxSlots
	Labels    []string
	// SecretsDir is an optional directory with one file for each secret that jobs may request. Without it,
	// jobs can use only the secrets stored in the fleet, which requires a trusted agent.
	SecretsDir string
	Build      string
	Executor   executor.Executor
	Disk       int64 // limits the unpacked size of an attempt's inputs; 0 means 10 GiB, like Limits.Disk
	// Containers runs the jobs that specify a container image. If it is nil, the agent accepts no such jobs.
	Containers *executor.Containers
	// DockerAccess says that jobs can become root through Docker. `forgeyard cluster doctor` warns if that is a risk.
	DockerAccess bool
	// DefaultImage is the container image for jobs that specify none. If it is set, every job runs in a container.
	DefaultImage string
	// CacheSpace limits the total size in bytes of the caches in Dir that no job is using. 0 means 10 GiB, and a negative value disables caching.
	CacheSpace int64
	// LogSpace limits the total size in bytes of the logs in Dir that are not fully uploaded yet. It defaults to
	// (slots + 16) times MaxLog. Output beyond the limit is dropped, and the log ends with a line that says so.
	LogSpace int64
	// DiskFree is the free disk space to preserve, in bytes. It must equal the executor's Limits.DiskFree, and
	// defaults to 256 MiB. Job logs stop growing when the free space at Dir falls below half of this value.
	DiskFree int64
	// Grace is how long Run waits for running attempts at shutdown; 0 kills them at once.
	Grace time.Duration
	// JournalLimit is the number of entries at which the agent's journal is compacted. 0 means 50,000.
	// Compaction archives each finished lease whose log has been fully uploaded.
	JournalLimit int
	Timing       wire.Timing // its fields LeaseTTL and Heartbeat are ignored, because the daemon supplies them
	Logger       *slog.Logger
	Phase        func(part string) // Phase, if set, is called with the name of each phase that Run enters.
}

// complete checks a configuration and fills in its defaults.
func complete(cfg AgentConfig) (AgentConfig, error) {
	cfg.Timing = cfg.Timing.WithDefaults()
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Phase == nil {
		cfg.Phase = func(string) {}
	}
	switch {
	case len(cfg.Endpoints) == 0:
		return cfg, errors.New("agent: no daemon endpoint is given")
	case cfg.Dialer == nil || cfg.Executor == nil || cfg.Dir == "":
		return cfg, errors.New("agent: dialer, executor and directory are required")
	case cfg.DefaultImage != "" && cfg.Containers == nil:
		return cfg, errors.New("agent: a default image needs a container runtime")
	case cfg.DefaultImage != "" && !model.ValidImage(cfg.DefaultImage):
		return cfg, fmt.Errorf("agent: the default image %q is not the name of an image, such as debian:13", cfg.DefaultImage)
	case cfg.Slots < 1 || cfg.Slots > wire.MaxSlots:
		return cfg, fmt.Errorf("agent: the number of slots is %d, but must be between 1 and %d", cfg.Slots, wire.MaxSlots)
	}
	if cfg.Disk <= 0 {
		cfg.Disk = executor.Limits{}.WithDefaults().Disk
	}
	if cfg.CacheSpace == 0 {
		cfg.CacheSpace = defaultCacheSpace
	}
	if cfg.LogSpace <= 0 {
		cfg.LogSpace = int64(cfg.Slots+spareLogs) * wire.MaxLog
	}
	if cfg.DiskFree <= 0 {
		cfg.DiskFree = executor.Limits{}.WithDefaults().DiskFree
	}
	if err := model.ValidateLabels(cfg.Labels); err != nil {
		return cfg, fmt.Errorf("agent: %w", err)
	}
	labels, err := advertised(cfg)
	if err != nil {
		return cfg, fmt.Errorf("agent: %w", err)
	}
	cfg.Labels = labels
	// HOME and TMPDIR are below Dir, and must stay valid when a job changes its directory.
	if cfg.Dir, err = filepath.Abs(cfg.Dir); err != nil {
		return cfg, fmt.Errorf("agent: %w", err)
	}
	if cfg.Containers != nil && strings.Contains(cfg.Dir, ":") {
		return cfg, fmt.Errorf("agent: a container cannot mount from %s: choose a directory without a colon", cfg.Dir)
	}
	return cfg, nil
}

// advertised returns the labels that the agent reports to daemons: the configured ones, plus one for each feature that it supports.
func advertised(cfg AgentConfig) ([]string, error) {
	labels := slices.Clone(cfg.Labels)
	if cfg.SecretsDir != "" {
		if _, err := os.ReadDir(cfg.SecretsDir); err != nil {
			return nil, fmt.Errorf("the directory of secrets cannot be read: %w", err)
		}
		labels = append(labels, model.FeatureSecrets)
		if len(labels) > model.MaxLabels {
			return nil, fmt.Errorf("too many labels: an agent with secrets may have at most %d labels", model.MaxLabels-1)
		}
	}
	if cfg.Containers != nil {
		labels = append(labels, model.FeatureContainers)
		if len(labels) > model.MaxLabels {
			return nil, fmt.Errorf("too many labels: an agent with containers may have at most %d labels, and one fewer with secrets", model.MaxLabels-1)
		}
		// Add this feature label only if there is room, so that an agent that is already at the label limit can still start.
		if len(labels) < model.MaxLabels {
			labels = append(labels, model.FeatureServices)
		}
	}
	features := []string{
		model.FeatureOutputs, model.FeatureCaches, model.FeatureStoredSecrets, model.FeatureCacheTimes, model.FeatureBases, model.FeatureImages,
	}
	if cfg.DockerAccess {
		features = append(features, model.FeatureDocker)
	}
	for _, feature := range features {
		if len(labels) == model.MaxLabels {
			cfg.Logger.Warn("this agent has reached the label limit, so it cannot advertise all its features and gets no jobs that need them",
				"feature", feature, "labels", len(labels))
			continue
		}
		labels = append(labels, feature)
	}
	return labels, nil
}
