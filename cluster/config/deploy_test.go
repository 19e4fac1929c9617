// This file tests the deployment settings and their aliases.

package config

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLoadReadsDeploySettingsFromOpenAgentsVariables(t *testing.T) {
	l, err := Load(Options{File: write(t, `(deploy: (timeout: "9s", allow: ["hook."], hook_keys: {"push": Env("PUSH")}))`), Environ: []string{
		"OPENAGENTS_FORGE_EXPECTED_FLEET_SIZE=3", "OPENAGENTS_FORGE_DEPLOY_TIMEOUT_MS=1000", "OPENAGENTS_FORGE_DEPLOY_TOKEN_TTL_MS=8000",
		"OPENAGENTS_FORGE_BOOT_RETRY_MIN_MS=10", "OPENAGENTS_FORGE_BOOT_RETRY_MAX_MS=20", "FORGEYARD_DEPLOY_BOOT_RETRY_MAX=30ms",
		"OPENAGENTS_FEATURE_FORGE_DEPLOY=0", "OPENAGENTS_FEATURE_BOOT_CONVERGENCE=false", "OPENAGENTS_OTHER=x",
	}})
	require.NoError(t, err)
	want := Deploy{
		Allow: []string{"hook."}, HookKeys: HookKeys{"push": {FromEnv, "PUSH"}}, ExpectedFleetSize: 3, Timeout: time.Second, TokenTTL: 8 * time.Second,
		StageTimeout: 2 * time.Minute, BootRetryMin: 10 * time.Millisecond, BootRetryMax: 30 * time.Millisecond, StepTimeout: 2 * time.Minute,
	}
	require.Equal(t, want, l.Deploy)
	require.Equal(t, "OPENAGENTS_FORGE_DEPLOY_TIMEOUT_MS", l.Origins["deploy.timeout"].String())
	shown, err := Load(Options{File: write(t, l.Show(false))})
	require.NoError(t, err)
	require.Equal(t, want, shown.Deploy)
}

func TestBadDeploySettingsAreRefused(t *testing.T) {
	for variable, cause := range map[string]string{
		"OPENAGENTS_FORGE_DEPLOY_TOKEN_TTL_MS=39999":          "less than eight times deploy.timeout",
		"OPENAGENTS_FORGE_DEPLOY_TIMEOUT_MS=5s":               "not a number of milliseconds",
		"OPENAGENTS_FORGE_DEPLOY_TIMEOUT_MS=0":                "deploy.timeout",
		"OPENAGENTS_FORGE_BOOT_RETRY_MAX_MS=1":                "less than deploy.boot_retry_min",
		"OPENAGENTS_FORGE_EXPECTED_FLEET_SIZE=-1":             "negative",
		"OPENAGENTS_FEATURE_FORGE_DEPLOY=perhaps":             "true or false",
		`FORGEYARD_DEPLOY_ALLOW=["hook.*"]`:                   "cannot match any module name",
		`FORGEYARD_DEPLOY_HOOK_KEYS={"hook.push": Env("A")}`:  "not the name of a hook",
		`FORGEYARD_DEPLOY_HOOK_KEYS={"push": "the password"}`: "expected a reference",
	} {
		_, err := Load(Options{Environ: []string{variable}})
		require.ErrorContains(t, err, cause, variable)
	}
}
