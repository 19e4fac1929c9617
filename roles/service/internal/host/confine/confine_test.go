//go:build e2e

// This file tests what a confined program can see.

package confine

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestSymlinksCannotReachFilesOfTheHost(t *testing.T) {
	cat, err := exec.LookPath("cat")
	require.NoError(t, err)
	if os.Geteuid() != 0 {
		sample.Unavailable(t, "only root can confine a program")
	}
	volume, outside := t.TempDir(), filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(outside, []byte("of the host"), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(volume, "own"), []byte("of the service"), 0o600))
	hostIDs := []Range{{Size: 1 << 16}} // As with Docker, the program runs as the host's root user.
	read := func(name string) (string, error) {
		argv := Spec{
			Program: cat, Args: []string{"/volumes/v/" + name}, Hostname: "test", Scratch: t.TempDir(),
			Mounts: []Mount{{Source: volume, Target: "/volumes/v"}}, Users: hostIDs, Groups: hostIDs,
		}.Command()
		out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
		return string(out), err
	}
	own, err := read("own")
	require.NoError(t, err, own)
	require.Equal(t, "of the service", own)
	for name, target := range map[string]string{"absolute": outside, "relative": "../../../../../.." + outside, "passwords": "/etc/shadow"} {
		require.NoError(t, os.Symlink(target, filepath.Join(volume, name)))
		out, err := read(name)
		require.Error(t, err)
		require.Contains(t, out, "No such file")
	}
}

func TestKilledProgramIsReportedWithItsSignal(t *testing.T) {
	shell, err := exec.LookPath("sh")
	require.NoError(t, err)
	if os.Geteuid() != 0 {
		sample.Unavailable(t, "only root can confine a program")
	}
	ids := []Range{{Size: 1 << 16}}
	// The kernel kills a process at its limit of CPU time, as it does for lack of memory.
	argv := Spec{Program: shell, Args: []string{"-c", "ulimit -t 1; while :; do :; done"}, Hostname: "test", Scratch: t.TempDir(), Users: ids, Groups: ids}.Command()
	cmd := exec.Command(argv[0], argv[1:]...)
	out, _ := cmd.CombinedOutput()
	require.Equal(t, 137, cmd.ProcessState.ExitCode(), string(out))
	require.Contains(t, string(out), "signal (killed)")
	require.NotContains(t, string(out), "confined")
}

func TestCoverReplacesAFileOnlyForTheProgram(t *testing.T) {
	cat, err := exec.LookPath("cat")
	require.NoError(t, err)
	if os.Geteuid() != 0 {
		sample.Unavailable(t, "only root can run a program as another user")
	}
	dir, err := os.MkdirTemp("", "cover") // Another user cannot enter t.TempDir.
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	fill := exec.Command("sh", "-ec", `chmod 755 .; mkdir -p volume copies/volume; echo live >volume/db
		echo copy >copies/volume/db; echo deleted >copies/volume/gone`)
	fill.Dir = dir
	require.NoError(t, fill.Run())
	for _, id := range []uint32{0, 65534} {
		argv := Spec{Program: cat, Args: []string{"volume/db"}, Cover: filepath.Join(dir, "copies")}.Command()
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: id, Gid: id}}
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Equal(t, "copy\n", string(out))
		live, err := os.ReadFile(filepath.Join(dir, "volume/db"))
		require.NoError(t, err)
		require.Equal(t, "live\n", string(live))
	}
}
