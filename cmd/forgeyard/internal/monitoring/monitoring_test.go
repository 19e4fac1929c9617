// The rules under promtool.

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

func TestEveryAlertFires(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		cache, err := os.UserCacheDir()
		require.NoError(t, err)
		promtool = filepath.Join(cache, "forgeyard", "promtool")
	}
	out, err := exec.Command(promtool, "test", "rules", "rules_test.yaml").CombinedOutput()
	require.NoError(t, err, "make test installs promtool\n%s", out)

	tests, err := os.ReadFile("rules_test.yaml")
	require.NoError(t, err)
	for _, alert := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(Rules, -1) {
		require.Contains(t, string(tests), "- alertname: "+alert[1]+"\n")
	}
	for _, runbook := range regexp.MustCompile(`forgeyard explain (\S+)`).FindAllStringSubmatch(Rules, -1) {
		_, found, err := codes.Find(runbook[1])
		require.NoError(t, err)
		require.True(t, found, runbook[1])
	}
}
