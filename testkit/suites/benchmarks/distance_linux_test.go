//go:build e2e

// This file simulates a long-distance link for TCP and UDP without the kernel's netem.

package benchmarks

import (
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/testkit/internal/product"
)

// distantLoopback is the address that reaches 127.0.0.1 over the simulated slow link.
var distantLoopback = netip.MustParseAddr("10.77.0.2")

// inOwnNetwork reruns the benchmark in a child process with its own network namespace. It returns only in the child.
func inOwnNetwork(b *testing.B) {
	const marker = "BENCHMARK_IN_OWN_NETWORK"
	if os.Getenv(marker) != "" {
		return
	}
	if os.Geteuid() != 0 {
		b.Skip("a network namespace needs root")
	}
	cmd := exec.CommandContext(b.Context(), os.Args[0], "-test.v", "-test.run=^$", "-test.bench=^"+b.Name()+"$", "-test.benchtime=1x")
	cmd.Args = append(cmd.Args, "-test.short="+strconv.FormatBool(testing.Short()))
	cmd.Env = append(os.Environ(), marker+"=1", "FORGEYARD_BIN="+product.Binary(b))
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	require.NoError(b, cmd.Run())
	b.SkipNow()
}

// distantLine is a tun device that returns every packet after a delay, with its source and destination exchanged.
type distantLine struct {
	device       *os.File
	oneWay       time.Duration
	lossPerMille atomic.Int64
	lost         atomic.Int64
}

type delayedPacket struct {
	due   time.Time
	bytes []byte
}

func newDistantLine(b *testing.B, roundTrip time.Duration) *distantLine {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	require.NoError(b, err)
	request, err := unix.NewIfreq("line")
	require.NoError(b, err)
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	require.NoError(b, unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	require.NoError(b, os.WriteFile("/proc/sys/net/ipv4/conf/line/route_localnet", []byte("1"), 0))
	for _, args := range []string{
		"link set lo up", "addr add 10.77.0.1/32 dev line", "link set line txqueuelen 4000 up",
		"route add " + distantLoopback.String() + " dev line src 127.0.0.1 congctl cubic",
	} {
		timeCommand(b, exec.Command("ip", strings.Fields(args)...))
	}
	l := &distantLine{device: os.NewFile(uintptr(fd), "line"), oneWay: roundTrip / 2}
	queue := make(chan delayedPacket, 16384)
	var running sync.WaitGroup
	running.Go(func() { l.read(queue) })
	running.Go(func() {
		for p := range queue {
			if wait := time.Until(p.due); wait > 0 {
				<-time.After(wait)
			}
			_, _ = l.device.Write(p.bytes) // The error is ignored, because the write fails only once the device is closed.
		}
	})
	b.Cleanup(func() {
		require.NoError(b, l.device.Close())
		running.Wait()
	})
	return l
}

func (l *distantLine) read(queue chan<- delayedPacket) {
	defer close(queue)
	buffer := make([]byte, 1500)
	for {
		n, err := l.device.Read(buffer)
		switch {
		case err != nil:
			return
		case buffer[0]>>4 != 4: // not IPv4
		case rand.Int64N(1000) < l.lossPerMille.Load():
			l.lost.Add(1)
		default:
			// Swapping the source and destination addresses changes no checksum.
			queue <- delayedPacket{time.Now().Add(l.oneWay), slices.Concat(buffer[:12], buffer[16:20], buffer[12:16], buffer[20:n])}
		}
	}
}
