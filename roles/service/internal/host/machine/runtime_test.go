// This file tests which container runtime a host chooses.

package machine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHostKeepsUsingTheSameContainerRuntime(t *testing.T) {
	for name, c := range map[string]struct{ used, installed, withImages, down, want string }{
		"a new host has neither":              {want: "podman"},
		"a new host has Docker":               {installed: "docker", want: "docker"},
		"a new host has both":                 {installed: "docker podman", want: "podman"},
		"Podman is installed later":           {used: "docker", installed: "docker podman", want: "docker"},
		"Podman is removed":                   {used: "podman", installed: "docker", want: "podman"},
		"an earlier keeper has used Docker":   {installed: "docker podman", withImages: "docker", want: "docker"},
		"an earlier keeper has changed sides": {installed: "docker podman", withImages: "docker podman", want: "podman"},
		"Podman is down, and may have them":   {installed: "docker podman", withImages: "docker", down: "podman"},
		"Docker is down, and may have them":   {installed: "docker podman", down: "docker"},
		"Docker is down, and Podman has them": {installed: "docker podman", withImages: "podman", down: "docker", want: "podman"},
	} {
		installed := func(program string) bool { return strings.Contains(c.installed, program) }
		chosen, err := chooseRuntime(c.used, installed, func(program string) (bool, error) {
			if program == c.down {
				return false, os.ErrDeadlineExceeded
			}
			return strings.Contains(c.withImages, program), nil
		})
		require.Equal(t, c.want, chosen, name)
		require.Equal(t, c.want == "", err != nil, name)
	}
}

func TestErrorNamesAContainerRuntimeThatWasUninstalled(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for record, want := range map[string]string{
		"docker\r\n": "this host has run its images with docker, which is no longer installed",
		"\x00\x00":   "this host has no podman",
	} {
		c := containers{dir: t.TempDir()}
		require.NoError(t, os.WriteFile(filepath.Join(c.dir, runtimeFile), []byte(record), 0o644))
		_, err := c.runtime()
		require.ErrorContains(t, err, want)
	}
}
