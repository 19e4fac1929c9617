// This file tests what the recipes' scripts do with the user's own passwords, and with unsuitable machines.

package recipe

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// scriptFolder is a test folder with a recipe's files, and fake programs that replace the machine's real ones.
type scriptFolder struct {
	t   *testing.T
	dir string
}

func newScriptFolder(t *testing.T, r Recipe) scriptFolder {
	f := scriptFolder{t, t.TempDir()}
	write(t, f.dir, r)
	return f
}

func (f scriptFolder) put(name, content string) {
	require.NoError(f.t, os.WriteFile(filepath.Join(f.dir, name), []byte(content), 0o644))
}

// run runs bash code in the folder. Shell functions that the code defines are exported, so they can stub out programs that the recipe's scripts call.
func (f scriptFolder) run(code string) (string, error) {
	cmd := exec.Command("bash", "-ac", code)
	cmd.Dir = f.dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestPatroniRecipeRefusesPasswordsThatNeedEscaping(t *testing.T) {
	f := newScriptFolder(t, shop())
	const others = "SUPERUSER_PASSWORD=a\r\nREPLICATION_PASSWORD=b\r\nAPI_PASSWORD=c\r\n"
	f.put("secrets/passwords.env", others+"APPLICATION_PASSWORD=~own-1_2.3\r\n")
	out, err := f.run(`. ./env && echo "$direct"`)
	require.NoError(t, err, out)
	assert.Contains(t, out, "postgres://shop:~own-1_2.3@")

	for _, password := range []string{"", "k7@Rw/2#xq9", "pa$word", "a;>called", "'quoted'", `a"b`, `a\b`, "a b", "a\nAPPLICATION_PASSWORD=b"} {
		f.put("secrets/passwords.env", others+"APPLICATION_PASSWORD="+password+"\n")
		for _, code := range []string{`password=old; . ./env || [ -v password ]`, "bash install.sh new", "bash machine/check.sh 10.0.0.11 new"} {
			out, err := f.run("ssh() { >called; }; " + code)
			assert.Error(t, err, "%s with %q", code, password)
			assert.Contains(t, out, "needs one line APPLICATION_PASSWORD=PASSWORD")
			require.NoFileExists(t, filepath.Join(f.dir, "called"))
		}
	}
}

func TestPatroniRecipeChecksAllMachinesBeforeChangingAny(t *testing.T) {
	// This fake ssh makes the last machine fail its check. install.sh must then change nothing on any machine.
	const ssh = `ssh() { case "$*" in
	*'/check.sh 100.64.0.13 '*) cat >/dev/null; return 1 ;;
	*'/check.sh '*) cat >/dev/null ;;
	*'echo empty'*) echo empty ;;
	*) echo "$*" >>changes ;;
	esac; }; `
	for _, arguments := range []string{"new", "update", "replace 100.64.0.13"} {
		f := newScriptFolder(t, shop())
		out, err := f.run(ssh + "bash install.sh " + arguments)
		assert.Error(t, err)
		assert.Contains(t, out, "100.64.0.13 cannot be set up")
		assert.NoFileExists(t, filepath.Join(f.dir, "changes"))
	}
}

func TestPatroniRecipeRefusesUnsupportedSystemsAndVersions(t *testing.T) {
	const debian13 = "PRETTY_NAME=\"Debian GNU/Linux 13 (trixie)\"\nID=debian\nVERSION_ID=\"13\"\n"
	// Only Debian has apt-cache and dpkg. TestDebian12SupportsTheOneServerGuide and TestPatroniRecipeSurvivesALateAddressAndLongAbsences of testkit/suites/hosts use the real ones.
	const check = `apt-cache() { if [ "$2" = patroni ]; then cat ../policy; else echo '  Candidate: 17.6-1'; fi; }
dpkg() { printf '%s\n' "$4" "$2" | sort -CV; }
bash machine/check.sh 10.0.0.11 new ../os-release`
	policy := func(installed, candidate string) string {
		return "patroni:\n  Installed: " + installed + "\n  Candidate: " + candidate + "\n"
	}
	for _, c := range []struct{ system, policy, refusal string }{
		{debian13, policy("(none)", "4.0.7-3"), ""},
		{debian13, policy("4.0.7-3", "4.1.0-1"), ""},
		{debian13, policy("3.0.2-1", "4.0.7-3"), "patroni has the version 3.0.2-1"},
		{debian13, policy("(none)", "3.2.2-2"), "would lose acknowledged rows"},
		{debian13, policy("(none)", "(none)"), "sudo apt-get update"},
		{debian13, "", "sudo apt-get update"},
		{"PRETTY_NAME=\"Ubuntu 24.04 LTS\"\nID=ubuntu\nID_LIKE=debian\nVERSION_ID=\"24.04\"\n", "", "has Ubuntu 24.04 LTS, and the recipe needs Debian 13"},
		{"ID=debian\nVERSION_ID=\"12\"\n", "", "needs Debian 13"},
		{"", "", "has an unknown system"},
	} {
		f := newScriptFolder(t, shop())
		f.put("os-release", c.system)
		f.put("policy", c.policy)
		out, err := f.run(check)
		assert.Equal(t, c.refusal != "", err != nil, out)
		assert.Contains(t, out, c.refusal)
	}
}
