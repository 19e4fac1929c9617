// This file tests removing a container. A script stands in for the container runtime's CLI, and replays a sequence of its real responses.

package client

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRemoveWaitsUntilTheContainerIsGone(t *testing.T) {
	const (
		inProgress = "Error response from daemon: removal of container x is already in progress\n"
		down       = "Cannot connect to the Docker daemon at unix:///run/docker.sock. Is the docker daemon running?\n"
	)
	for name, c := range map[string]struct{ answers, want string }{
		"Docker removes it itself":   {answers: strings.Repeat(inProgress, removeTries+1) + "Error: No such container: x\n"},
		"Podman updates its records": {answers: "Error: container state improper\n"},
		"Docker is down":             {answers: down, want: "Docker does not answer: Cannot connect"},
		"it keeps failing":           {answers: strings.Repeat("Error: device is busy\n", removeTries), want: "cannot be removed: Error: device is busy"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			answers := filepath.Join(t.TempDir(), "answers")
			require.NoError(t, os.WriteFile(answers, []byte(c.answers), 0o600))
			err := Remove([]string{"sh", "-c", `[ -s "$0" ] || exit 0; head -1 "$0" >&2; tail -n +2 "$0" >"$0.rest"; mv "$0.rest" "$0"; exit 1`, answers}, nil)
			if c.want == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.want)
			}
			left, err := os.ReadFile(answers)
			require.NoError(t, err)
			require.Empty(t, left, "it gave up early")
		})
	}
}

func TestRemoveVerifiesThatPodmanRemovedTheContainer(t *testing.T) {
	calls := filepath.Join(t.TempDir(), "calls")
	const podman = `echo "$1" >>"$0"; [ "$1" = rm ] || [ "$(grep -c rm "$0")" -lt 2 ]` // a fake Podman that removes the container only on the second `rm`
	require.NoError(t, Remove([]string{"sh", "-c", podman, calls, "rm", "--depend", "x"}, nil))
	text, err := os.ReadFile(calls)
	require.NoError(t, err)
	require.Equal(t, "rm\ncontainer\nrm\ncontainer\n", string(text))
}
