//go:build e2e

// This file compares the CPU and memory that the fleet shows with the kernel's figures, and checks the names of containers.

package services

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// checkUsage tests the reported CPU and memory usage of a service. The service has a web process, and
// two workers that allocate memory and use the CPU intermittently.
func (m *team) checkUsage(rt *runtimes.Runtime) {
	// A unique comment in the awk program makes the workers of this test recognizable among all processes of the machine.
	mark := fmt.Sprint("# ", os.Getpid(), " ", time.Now().UnixNano())
	archive := rt.Build(m.t, "localhost/shop", "USER 1234")
	service := m.write("service.yaml", `image: image
drain: 1s
processes:
  web: {run: httpd -f -p $PORT, health: {steady: 100ms}}
  worker:
    count: 2
    health: {steady: 100ms}
    run: [awk, 'BEGIN { s = "x"; while (length(s) < 33554432) s = s s; for (;;) { for (i = 0; i < 50000; i++); system("sleep 1") } } `+mark+`']
`)
	m.run("release", "create", "shop", "3", "--file", archive, "--file", service)
	m.rollout("deploy", "3", "--wait")
	names := rt.Sh(m.t, rt.Program()+` ps --filter label=forgeyard.environment=shop/production --filter label=forgeyard.process=worker --format '{{.Names}}'`)
	require.Regexp(m.t, `^(forgeyard-shop-production-worker-\w+\s*){2}$`, names)

	var worker model.ProcessUsage
	m.await("the workers' memory agrees with the kernel's", func() bool {
		<-time.After(time.Second)
		var e model.Environment
		require.NoError(m.t, json.Unmarshal([]byte(m.run("env", "status", production, "-o", "json")), &e))
		if u := e.Hosts[0].Usage; u != nil && len(u.Processes) > 0 {
			worker = u.Processes[0]
		}
		// firstProcesses allows for the memory of the forgeyard binary, which runs as PID 1 in each container.
		const firstProcesses = 2 * 48 << 20
		kernel := residentBytes(mark)
		return kernel > 2<<25 && worker.Memory > kernel*9/10 && worker.Memory < kernel+firstProcesses
	})
	require.Equal(m.t, "worker", worker.Process)
	require.Positive(m.t, worker.CPU)
	require.Less(m.t, worker.CPU, 2.1)

	status, hosts := m.run("env", "status", production), m.run("host", "list")
	m.t.Log("\n" + status + "\n" + hosts)
	require.Regexp(m.t, `(?m)^worker +\S+ +[\d.]+% +[\d.]+ MiB +[\d.]+ .iB of [\d.]+ .iB$`, status)
	require.Regexp(m.t, `(?m)^shop/production web +\S+ +[\d.]+% +[\d.]+ .iB`, hosts)
	m.await("the metrics have the workers", func() bool {
		metrics, _ := get(http.DefaultClient, m.Nodes()[0].Endpoint()+"/metrics")
		return strings.Contains(metrics, `forgeyard_service_memory_bytes{environment="shop/production",host="`+m.Hosts()[0].Name+`",process="worker"}`)
	})
}

// residentBytes adds up the resident memory of the awk processes whose program text ends with mark.
func residentBytes(mark string) (sum int64) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		arguments, _ := os.ReadFile(file) // The process may have ended.
		if !strings.HasPrefix(string(arguments), "awk\x00") || !strings.HasSuffix(string(arguments), mark+"\x00") {
			continue
		}
		id, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if p, err := procfs.NewProc(id); err == nil {
			stat, _ := p.Stat()
			sum += int64(stat.ResidentMemory())
		}
	}
	return sum
}
