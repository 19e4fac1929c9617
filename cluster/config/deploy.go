// This file contains the settings of deployments, and their OPENAGENTS_ aliases.

package config

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Deploy says which modules this daemon accepts, and how long the steps of a deployment may take.
type Deploy struct {
	Enabled           bool          `ron:"enabled" doc:"accept deployments"`
	BootConvergence   bool          `ron:"boot_convergence" doc:"load the live modules at start; without it a daemon that lacks them stays unready"`
	Allow             []string      `ron:"allow" doc:"modules that may be deployed: exact names, or prefixes that end in a dot"`
	HookKeys          HookKeys      `ron:"hook_keys" doc:"HMAC secrets by hook, such as {\"push\": File(\"…\")}"`
	ExpectedFleetSize int           `ron:"expected_fleet_size" doc:"exact number of members that a deployment needs; 0 takes the committed membership"`
	Timeout           time.Duration `ron:"timeout" doc:"deadline of one phase of a deployment"`
	TokenTTL          time.Duration `ron:"transaction_ttl" doc:"lifetime of a deployment and its tokens; at least eight times timeout"`
	StageTimeout      time.Duration `ron:"stage_timeout" doc:"how long the nodes may take to fetch and compile a bundle"`
	BootRetryMin      time.Duration `ron:"boot_retry_min" doc:"first pause between two tries to load the live modules"`
	BootRetryMax      time.Duration `ron:"boot_retry_max" doc:"longest pause between them"`
	Provider          string        `ron:"provider" doc:"what replaces daemons in a rolling deployment: an executable's absolute path, or unix:// and a supervisor's socket"`
	StepTimeout       time.Duration `ron:"step_timeout" doc:"how long one step of a rolling deployment may take, such as waiting for a node to become ready"`
}

// phasesPerToken is the minimum lifetime of a deployment's token, as a multiple of the timeout of one phase. That is long enough for all phases and a
// rollback.
const phasesPerToken = 8

func defaultDeploy() Deploy {
	return Deploy{
		Enabled: true, BootConvergence: true, Timeout: 5 * time.Second, TokenTTL: 40 * time.Second, StageTimeout: 2 * time.Minute,
		BootRetryMin: 250 * time.Millisecond, BootRetryMax: 30 * time.Second, StepTimeout: 2 * time.Minute,
	}
}

// HookKeys maps the name of each hook module, without the prefix "hook.", to a reference to its secret.
type HookKeys map[string]SecretRef

// String returns the map in RON syntax.
func (h HookKeys) String() string {
	var entries []string
	for _, name := range slices.Sorted(maps.Keys(h)) {
		entries = append(entries, quote(name)+": "+h[name].String())
	}
	return "{" + strings.Join(entries, ", ") + "}"
}

const aliasPrefix = "OPENAGENTS_"

// deployAliases maps deployment settings to alternative environment variable names. The names come
// from OpenAgents, the system on which Forgeyard's deployment protocol is modelled.
var deployAliases = map[string]string{
	"deploy.enabled":             "OPENAGENTS_FEATURE_FORGE_DEPLOY",
	"deploy.boot_convergence":    "OPENAGENTS_FEATURE_BOOT_CONVERGENCE",
	"deploy.expected_fleet_size": "OPENAGENTS_FORGE_EXPECTED_FLEET_SIZE",
	"deploy.timeout":             "OPENAGENTS_FORGE_DEPLOY_TIMEOUT_MS",
	"deploy.transaction_ttl":     "OPENAGENTS_FORGE_DEPLOY_TOKEN_TTL_MS",
	"deploy.boot_retry_min":      "OPENAGENTS_FORGE_BOOT_RETRY_MIN_MS",
	"deploy.boot_retry_max":      "OPENAGENTS_FORGE_BOOT_RETRY_MAX_MS",
}

// applyAliases applies the OPENAGENTS_ variables. They override the configuration file, and the FORGEYARD_ variables override them.
func (l *Loaded) applyAliases(environ []string) error {
	env := map[string]string{}
	for _, entry := range environ {
		if name, value, ok := strings.Cut(entry, "="); ok && strings.HasPrefix(name, aliasPrefix) {
			env[name] = value
		}
	}
	for _, s := range Settings() {
		name := deployAliases[s.Path]
		text, given := env[name]
		if !given {
			continue
		}
		if strings.HasSuffix(name, "_MS") {
			if _, err := strconv.ParseUint(text, 10, 32); err != nil {
				return &Error{
					Code: CodeInvalid, Path: s.Path, Hint: "for example 5000", Err: fmt.Errorf("%s: %.40q is not a number of milliseconds", name, text),
				}
			}
			text += "ms"
		} else if on, err := strconv.ParseBool(text); err == nil && strings.Contains(name, "_FEATURE_") {
			text = strconv.FormatBool(on)
		}
		if err := l.set(s, name, text); err != nil {
			return err
		}
		l.Origins[s.Path] = Origin{Layer: FromEnvironment, Place: name}
	}
	return nil
}

var (
	allowEntry = regexp.MustCompile(`^[a-z][a-z0-9_-]*\.[a-z0-9_.-]*$`)
	hookName   = regexp.MustCompile(`^[a-z0-9][a-z0-9_.-]*$`)
)

func (c *checker) deploy() {
	d := c.l.Deploy
	for _, entry := range d.Allow {
		if !allowEntry.MatchString(entry) {
			c.invalid("deploy.allow", `write a name such as "hook.push", or a prefix such as "hook."`, "%q cannot match any module name", entry)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(d.HookKeys)) {
		if !hookName.MatchString(name) || strings.HasPrefix(name, "hook.") {
			c.invalid("deploy.hook_keys", `the module hook.push has the key "push"`, "%q is not the name of a hook", name)
		}
	}
	if d.Provider != "" && !strings.HasPrefix(strings.TrimPrefix(d.Provider, "unix://"), "/") {
		c.invalid("deploy.provider", `for example "/etc/forgeyard/systemd.sh"`, "%q is not an absolute path", d.Provider)
	}
	if d.ExpectedFleetSize < 0 {
		c.invalid("deploy.expected_fleet_size", "0 means the current number of cluster members", "%d is negative", d.ExpectedFleetSize)
	}
	for _, s := range []struct {
		path  string
		value time.Duration
	}{
		{"deploy.timeout", d.Timeout}, {"deploy.stage_timeout", d.StageTimeout}, {"deploy.boot_retry_min", d.BootRetryMin},
		{"deploy.step_timeout", d.StepTimeout},
	} {
		if s.value < time.Millisecond || s.value > time.Hour {
			c.invalid(s.path, `for example "5s"`, "%s is not between 1ms and 1h", s.value)
		}
	}
	if d.TokenTTL/phasesPerToken < d.Timeout {
		c.invalid("deploy.transaction_ttl", "raise it, or lower deploy.timeout: a token must outlive all phases and a rollback",
			"%s is less than eight times deploy.timeout (%s)", d.TokenTTL, d.Timeout)
	}
	if d.BootRetryMax < d.BootRetryMin {
		c.invalid("deploy.boot_retry_max", "raise it, or lower deploy.boot_retry_min",
			"%s is less than deploy.boot_retry_min (%s)", d.BootRetryMax, d.BootRetryMin)
	}
}
