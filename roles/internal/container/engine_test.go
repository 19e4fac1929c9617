// This file tests runtimes that cannot run here. Each is replaced by a script that answers as the runtime's manual says.

package container

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestContainerRuntimeReportsLimitsThatItCannotEnforce(t *testing.T) {
	rootless := func(cgroups, manager, controllers string) string {
		return fmt.Sprintf(`{"host": {"cgroupVersion": %q, "cgroupManager": %q, "cgroupControllers": [%s],
			"security": {"rootless": true}, "idMappings": {"uidmap": [{}, {}]}}}`, cgroups, manager, controllers)
	}
	const podman, docker = "podman version 4.3.1", "Docker version 27.1.1, build 6312585"
	delegated, noBus := rootless("v2", "systemd", `"memory", "pids"`), rootless("v2", "cgroupfs", `"memory", "pids"`)
	for name, c := range map[string]struct{ version, info, args, refusal, warning, has, lacks string }{
		"no bus, a limit":    {version: podman, info: noBus, args: "--pull never --memory=4g", refusal: "--memory=4g of --container-args cannot be enforced: Podman cannot reach systemd's user bus"},
		"no bus, no limit":   {version: podman, info: noBus, warning: "does not limit the processes", lacks: "--pids-limit"},
		"cgroups v1":         {version: podman, info: rootless("v1", "systemd", ""), args: "--pids-limit 9", refusal: "cgroups v2"},
		"cpu not delegated":  {version: podman, info: delegated, args: "-m 1g --cpus 2", refusal: "--cpus of"},
		"memory delegated":   {version: podman, info: delegated, args: "-m 1g", has: "--pids-limit"},
		"no subordinate ids": {version: podman, info: strings.Replace(delegated, "{}, {}", "{}", 1), warning: "/etc/subuid", has: "--time 0"},
		"Podman 3":           {version: "podman version 3.4.4", info: "{}", args: "--cpus 2", has: "--stop-timeout 0", lacks: "--time"},
		"rootless Docker":    {version: docker, info: `{"SecurityOptions": ["name=rootless"], "PidsLimit": true}`, has: "--user 0:0"},
		"Docker, a network":  {version: docker, info: "{}", args: "--net=host", has: "--net=host", lacks: "--network own"},
		"a shared /dev/shm":  {version: podman, info: "{}", args: "--ipc host", has: "no-new-privileges", lacks: "--shm-size"},
		"a shared host name": {version: docker, info: "{}", args: "--uts=host", has: "--shm-size 1073741824", lacks: "--hostname"},
		"Docker, no cgroups": {version: docker, info: `{"MemoryLimit": false}`, args: "--memory 1g", refusal: "docker info"},
	} {
		t.Run(name, func(t *testing.T) {
			script := filepath.Join(t.TempDir(), "runtime")
			require.NoError(t, os.WriteFile(script, fmt.Appendf(nil, "case $1 in --version) echo '%s' ;; info) echo '%s' ;; esac", c.version, c.info), 0o600))
			runtime, err := Open(t.Context(), []string{"sh", script}, strings.Fields(c.args))
			require.NoError(t, err)
			if err = runtime.CheckOperatorLimits(); c.refusal != "" {
				require.ErrorContains(t, err, c.refusal)
				return
			}
			require.NoError(t, err)
			warnings := strings.Join(runtime.Warnings(), " ")
			require.Contains(t, warnings, c.warning)
			require.Equal(t, c.warning == "", warnings == "")
			spec := Spec{Name: "name", Image: "golang:1.26", AsCaller: true, Threads: 9, Network: "own", Hostname: "shop"}
			commands := strings.Join(append(runtime.RunCommand(spec), runtime.RemoveCommand("name")...), " ")
			require.Contains(t, commands, " docker.io/library/golang:1.26 ")
			require.Contains(t, commands, c.has)
			if c.lacks != "" {
				require.NotContains(t, commands, c.lacks)
			}
		})
	}
	require.Equal(t, "docker.io/acme/tool:1", Qualified("acme/tool:1"))
	for _, image := range []string{"localhost/tool", "registry:5000/tool", "images.example.org/a/b", "sha256:" + strings.Repeat("a", 64)} {
		require.Equal(t, image, Qualified(image))
	}
}

func TestBackgroundContainerAsksForNoCPUShareThatTheMachineLacks(t *testing.T) {
	command := func(controllers string) []string {
		r := Runtime{engine: podmanEngine(`{"host": {"cgroupVersion": "v2", "cgroupControllers": [`+controllers+`]}}`, false)}
		return r.RunCommand(Spec{Image: "localhost/db", Background: true})
	}
	require.Contains(t, command(`"cpu", "pids"`), "--cpu-shares")
	require.NotContains(t, command(`"pids"`), "--cpu-shares")
}

func TestOnlyCrunUnderAppArmorNeedsALauncher(t *testing.T) {
	podman := func(apparmor bool, ociRuntime string) engine {
		return podmanEngine(fmt.Sprintf(`{"host": {"security": {"apparmorEnabled": %t}, "ociRuntime": {"name": %q}}}`, apparmor, ociRuntime), false)
	}
	require.True(t, podman(true, "crun").stacksProfiles)
	require.False(t, podman(true, "runc").stacksProfiles)
	require.False(t, podman(false, "crun").stacksProfiles)
	require.True(t, dockerEngine(`{"SecurityOptions": ["name=apparmor"], "DefaultRuntime": "crun"}`).stacksProfiles)
	require.False(t, dockerEngine(`{"SecurityOptions": ["name=apparmor"], "DefaultRuntime": "runc"}`).stacksProfiles)

	spec := Spec{Image: "localhost/shop"}
	Launcher{argv: []string{"launcher"}}.Start(&spec)
	require.NotContains(t, new(Runtime).RunCommand(spec), "no-new-privileges")
}
