// This file tests pipes in the machine's real shell.

package pipes

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestFailureInAPipeFailsTheCommand(t *testing.T) {
	for _, c := range []struct {
		argv  []string
		fails bool
	}{
		{[]string{"/bin/sh", "-ec", "false | cat"}, true},
		{[]string{"/bin/sh", "-ec", "true | false | cat; true"}, true},
		{[]string{"sh", "-c", `"$1" | cat`, "name", "false"}, true},
		{[]string{"bash", "-e", "-c", "false | cat"}, true},
		{[]string{"/bin/sh", "-ec", "echo 'a b' | cat"}, false},
		{[]string{"/bin/sh", "-ec", "false || true"}, false},
		{[]string{"bash", "--norc", "-c", "true | cat"}, false},
		{[]string{"echo", "a | b"}, false},
	} {
		argv := Strict(c.argv)
		out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
		require.Equal(t, c.fails, err != nil, "%q: %s", c.argv, out)
	}
}

func TestStrictShellUsesPipefailOrWarnsThatItIsMissing(t *testing.T) {
	argv := Strict([]string{"/bin/sh", "-ec", "false | true"})
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = []string{"PATH=" + t.TempDir()}
	out, err := cmd.CombinedOutput()
	require.NotEqual(t, err != nil, strings.Contains(string(out), "warning: the shell has no pipefail"))
}

func TestPlanWarnsAboutShellPipelines(t *testing.T) {
	for _, c := range []struct {
		argv        []string
		image, want string
	}{
		{[]string{"/bin/sh", "-ec", "pg_dump | gzip"}, "", "^$"},
		{[]string{"/bin/sh", "-ec", "pg_dump | gzip"}, "postgres", "only if the image has bash"},
		{[]string{"/bin/sh", "-ec", "su postgres -c 'pg_dump | gzip'"}, "", "backup.load: a nested shell"},
		{[]string{"gosu", "postgres", "sh", "-c", "pg_dump | gzip"}, "", "a nested shell"},
		{[]string{"/bin/sh", "-ec", "bash -o pipefail -c 'pg_dump | gzip'"}, "postgres", "^$"},
	} {
		require.Regexp(t, c.want, strings.Join(Notes(model.Service{Image: c.image, Backup: model.BackupSteps{Load: c.argv}}), ""), c.argv)
	}
}
