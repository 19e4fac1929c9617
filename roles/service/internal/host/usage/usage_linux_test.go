// This file compares the measured CPU and memory of real processes with the kernel's own numbers.

package usage

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

// start runs a script under a shell that plays the supervisor. It returns once the script has printed
// a line. The script exits when its standard input is closed.
func start(t testing.TB, script string) (*exec.Cmd, io.Closer) {
	cmd := exec.Command("sh", "-c", `bash -c "$0"; exit`, script)
	input, err := cmd.StdinPipe()
	require.NoError(t, err)
	output, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = input.Close(); _ = cmd.Wait() })
	_, err = bufio.NewReader(output).ReadString('\n')
	require.NoError(t, err)
	return cmd, input
}

func track(m *Meter, cmd *exec.Cmd, environment, kind string) (forget func()) {
	return m.Track(Command{Environment: environment, Kind: kind, Root: func() int { return cmd.Process.Pid }, Supervised: true}, false)
}

const (
	held      = 16 << 20
	holdBytes = `printf -v text '%16777216s'; `
)

func TestMemoryUsageCountsSharedPagesOnce(t *testing.T) {
	var m Meter
	alone, _ := start(t, holdBytes+"echo; read")
	track(&m, alone, "blog/production", "run")
	for range 2 {
		forked, _ := start(t, holdBytes+"exec 3<&0; (read <&3) & (read <&3) & (read <&3) & echo; wait")
		track(&m, forked, "shop/production", "worker")
	}
	forget := track(&m, alone, "shop/production", "ended")
	forget()
	m.Track(Command{Environment: "shop/production", Kind: "starting", Root: func() int { return 0 }}, false)

	got, err := m.Measure()
	require.NoError(t, err)
	require.Len(t, got.Processes, 2)
	shop, blog := got.Processes[0], got.Processes[1]
	require.Equal(t, "worker", shop.Process)
	require.GreaterOrEqual(t, blog.Memory, int64(held))
	require.InEpsilon(t, 2*blog.Memory, shop.Memory, 0.15)

	var machine syscall.Sysinfo_t
	require.NoError(t, syscall.Sysinfo(&machine))
	require.EqualValues(t, uint64(machine.Totalram)*uint64(machine.Unit), got.MemorySize)
	require.Positive(t, got.FreeMemory)
	require.Less(t, got.FreeMemory, got.MemorySize)
}

func TestFilesInAPrivateShmAreCounted(t *testing.T) {
	if err := exec.Command("unshare", "-rm", "true").Run(); err != nil {
		sample.Unavailable(t, "this user cannot create a mount namespace")
	}
	cmd, _ := start(t, `exec unshare -rm bash -ec 'mount -t tmpfs shm /dev/shm; head -c 64M /dev/zero >/dev/shm/cache; echo; read'`)
	fs, err := procfs.NewDefaultFS()
	require.NoError(t, err)
	all, err := readTable(fs)
	require.NoError(t, err)
	var m Meter
	m.Track(Command{Root: func() int { return all.children[cmd.Process.Pid][0] }}, false)
	got, err := m.Measure()
	require.NoError(t, err)
	require.InEpsilon(t, 64<<20, got.Processes[0].Memory, 0.1)
}

func TestMemoryUsageDoesNotCountSharedMemoryTwice(t *testing.T) {
	file, err := os.CreateTemp(shmPath, "usage")
	require.NoError(t, err)
	defer file.Close()
	require.NoError(t, os.Remove(file.Name()))
	require.NoError(t, file.Truncate(held))
	pages, err := syscall.Mmap(int(file.Fd()), 0, held, syscall.PROT_WRITE, syscall.MAP_SHARED)
	require.NoError(t, err)
	defer func() { require.NoError(t, syscall.Munmap(pages)) }()
	clear(pages)
	require.EqualValues(t, held, mappedShm(os.Getpid()))
	require.Zero(t, privateShm(os.Getpid()))
}

func TestCPUTimeIncludesEndedChildren(t *testing.T) {
	var m Meter
	cmd, input := start(t, "(for ((i = 0; i < 100000; i++)); do :; done); echo; read")
	track(&m, cmd, "shop/production", "web")
	first, err := m.Measure()
	require.NoError(t, err)
	require.Positive(t, first.Processes[0].CPU)

	require.NoError(t, input.Close())
	_ = cmd.Wait() // The error is ignored, because the script's `read` fails at the end of its input.
	for c := range m.commands {
		require.InDelta(t, (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds(), float64(c.ticks)/ticksPerSecond, 0.08)
	}
}

func TestCPUUsageIsTheRateBetweenTwoSamples(t *testing.T) {
	began := time.Now()
	started, adopted := tracked{began: began}, tracked{began: began, adopted: true}
	require.InDelta(t, 0.5, started.cores(500, began.Add(10*time.Second)), 1e-9)
	require.InDelta(t, 2, started.cores(2500, began.Add(20*time.Second)), 1e-9)
	require.Zero(t, started.cores(2000, began.Add(30*time.Second)), "the total has fallen")
	require.Zero(t, adopted.cores(1_000_000, began.Add(time.Second)), "it has run since before the upgrade")
	require.InDelta(t, 1, adopted.cores(1_001_000, began.Add(11*time.Second)), 1e-9)
}

func TestSharedMemoryIsMeasuredAgainWhenStaleOrAfterALargeChange(t *testing.T) {
	require.False(t, share{resident: 1000, age: 1}.outdated(1100))
	require.True(t, share{resident: 1000, age: 1}.outdated(800))
	require.True(t, share{resident: 1000, age: 1}.outdated(2000))
	require.True(t, share{resident: 1000, age: sharesEvery}.outdated(1000))
}

// BenchmarkMeasure reports the fraction of one core that it takes to measure 30 services. Each service has four processes, which share 128 MiB.
func BenchmarkMeasure(b *testing.B) {
	var m Meter
	for i := range 30 {
		cmd, _ := start(b, `printf -v text '%134217728s'; exec 3<&0; (read <&3) & (read <&3) & (read <&3) & echo; wait`)
		track(&m, cmd, fmt.Sprint("shop/", i), "web")
	}
	used := func() time.Duration {
		var self syscall.Rusage
		require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &self))
		return time.Duration(self.Utime.Nano() + self.Stime.Nano())
	}
	before := used()
	for b.Loop() {
		got, err := m.Measure()
		require.NoError(b, err)
		require.Len(b, got.Processes, 30)
	}
	b.ReportMetric(100*(used()-before).Seconds()/float64(b.N)/Interval.Seconds(), "%-of-a-core")
}
