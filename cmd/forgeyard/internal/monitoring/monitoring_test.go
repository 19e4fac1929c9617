//go:build e2e

// This file tests the rules and the documented scrape configuration under promtool.

package monitoring

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/codes"
)

func findPromtool(t *testing.T) string {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		cache, err := os.UserCacheDir()
		require.NoError(t, err)
		promtool = filepath.Join(cache, "forgeyard", "promtool")
	}
	return promtool
}

func TestPromtoolAcceptsTheDocumentedScrapeConfiguration(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/monitoring.md")
	require.NoError(t, err)
	example := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindSubmatch(page)
	require.NotNil(t, example)
	dir := t.TempDir()
	for name, text := range map[string]string{"prometheus.yml": string(example[1]), "forgeyard-rules.yaml": Rules, "forgeyard.token": "token", "api-ca.crt": ""} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	out, err := exec.Command(findPromtool(t), "check", "config", filepath.Join(dir, "prometheus.yml")).CombinedOutput()
	require.NoError(t, err, "make e2e installs promtool\n%s", out)
}

func TestEveryPrometheusAlertHasAPassingRuleTest(t *testing.T) {
	out, err := exec.Command(findPromtool(t), "test", "rules", "rules_test.yaml").CombinedOutput()
	require.NoError(t, err, "make e2e installs promtool\n%s", out)

	tests, err := os.ReadFile("rules_test.yaml")
	require.NoError(t, err)
	for _, alert := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(Rules, -1) {
		require.Contains(t, string(tests), "- alertname: "+alert[1]+"\n")
	}
	for _, runbook := range regexp.MustCompile(`forgeyard explain ([A-Z]\S+)`).FindAllStringSubmatch(Rules, -1) {
		_, found, err := codes.Find(runbook[1])
		require.NoError(t, err)
		require.True(t, found, runbook[1])
	}
}
