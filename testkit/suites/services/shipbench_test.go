//go:build e2e

// This file benchmarks `forgeyard ship`, and compares it with pushing to a registry.

package services

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	ratelimit "golang.org/x/time/rate"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

func BenchmarkShip(b *testing.B) { benchmarkNewLayer(b, 231, "local", "layout", "save") }

func BenchmarkShipLarge(b *testing.B) { benchmarkNewLayer(b, 2000, "local", "layout") }

// benchmarkNewLayer measures shipping one small new layer on a base image of the given size in megabytes. `paths`
// lists the ways of passing the image. "layout" is measured only with Podman, because Docker writes no OCI layouts.
func benchmarkNewLayer(b *testing.B, megabytes int, paths ...string) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		const rounds = 9
		// The base image has 50 kB files that compress to a third of their size, like those of a Linux distribution.
		base := fmt.Sprintf("mkdir lib; { head -c %dMB /dev/urandom; head -c %dMB /dev/zero; } | split -a 5 -b 50kB - lib/", megabytes*3/10, megabytes*7/10)
		s := newShipShop(b, rt, fleet.Options{Fsync: true, Unrelayed: true}, base)
		paths := slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return path == "layout" && rt.Kind != runtimes.Podman })
		figures := map[string][]time.Duration{}
		for i := range rounds + 1 { // the first round transfers the base image, and is not measured
			for _, path := range paths {
				page, image := fmt.Sprint(path, i), "shop"
				s.build(image, page)
				switch s.prelude = ""; path {
				case "layout":
					image = s.dir + "/layout" // skopeo adds only the new layer to this layout.
					rt.Sh(b, fmt.Sprintf("podman push shop %s; rm -f %s/index.json; skopeo copy docker://%[1]s oci:%[2]s", s.base+":layout", image))
				case "save":
					s.breakPush(1)
				}
				s.sh("sync")
				out, took := s.ship(page, "--image", image)
				require.Equal(b, path == "save", strings.Contains(out, " save, because"), out)
				figures[path+"-ms"] = append(figures[path+"-ms"], took)
				s.awaitContainers(s.host, 1)
			}
			figures["by-hand-ms"] = append(figures["by-hand-ms"], s.byHand(fmt.Sprint("by hand ", i)))
		}
		median := func(name string) float64 { return float64(slices.Sorted(slices.Values(figures[name][1:]))[rounds/2]) }
		reportMedians(b, figures)
		for _, path := range paths {
			b.ReportMetric(median(path+"-ms")/median("by-hand-ms"), path+"-x-by-hand")
		}
	}, runtimes.Podman, runtimes.Docker)
}

// byHand deploys manually: it pushes an image to a registry, pulls it and runs it. It returns the time until the first response.
func (s *shipShop) byHand(page string) time.Duration {
	const image, address = runtimes.Registry + "/shop", "127.0.0.1:8099"
	s.build(image, page)
	s.sh("sync")
	began := time.Now()
	s.builder.Sh(s.t, "$RUNTIME push "+image)
	out := s.host.Sh(s.t, fmt.Sprintf("$RUNTIME pull %s && $RUNTIME run --detach --env PORT=80 --publish %s:80 %[1]s", image, address))
	s.await("it answers", func() bool { got, _ := get(http.DefaultClient, "http://"+address); return got == page })
	took := time.Since(began)
	s.host.Sh(s.t, "id="+out[strings.LastIndexByte(out, '\n')+1:]+"; $RUNTIME kill $id; $RUNTIME rm --force $id")
	return took
}

// BenchmarkShipFirst measures the first upload of a whole container image over a slow network. The
// image is filled from this machine's /usr/bin and /usr/lib, so that it compresses realistically.
func BenchmarkShipFirst(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		s := newShipShop(b, rt, fleet.Options{Fsync: true, Unrelayed: true}, "")
		rt.ImportBase(b, "mkdir lib; tar -c /usr/bin /usr/lib | head -c 231MB | split -a 5 -b 50kB - lib/")
		rt.Sh(b, "$RUNTIME tag "+runtimes.BaseImage+" "+s.base)
		toFleet, toRegistry := newSlowLine(b, strings.TrimPrefix(s.Nodes()[0].Endpoint(), "http://")), newSlowLine(b, runtimes.Registry)
		image := toRegistry.address + "/shop"
		s.build(image, "first")
		s.sh("sync")
		flags := "--image " + image + " --from " + rt.Program() + " --endpoint http://" + toFleet.address
		began := time.Now()
		b.Log(s.sh("forgeyard ship " + production + " --no-deploy " + flags))
		shipped, sent := time.Since(began), toFleet.sent.Load()
		began = time.Now()
		rt.Sh(b, "$RUNTIME push "+map[runtimes.Kind]string{runtimes.Podman: "--tls-verify=false "}[rt.Kind]+image)
		pushed := time.Since(began)
		began = time.Now()
		s.run("env", "deploy", production, strings.TrimPrefix(strings.TrimSpace(s.run("release", "list", "-o", "name")), "release/shop/"), "--wait")
		b.ReportMetric(time.Since(began).Seconds(), "deploy-s")
		s.requireServed("first")
		b.ReportMetric(shipped.Seconds(), "ship-s")
		b.ReportMetric(pushed.Seconds(), "push-s")
		b.ReportMetric(float64(sent)/1e6, "ship-MB")
		b.ReportMetric(shipped.Seconds()/pushed.Seconds(), "x-time")
		b.ReportMetric(float64(sent)/float64(toRegistry.sent.Load()), "x-bytes")
		b.ReportMetric(0, "ns/op")
	}, runtimes.Podman, runtimes.Docker)
}

// slowLine simulates a slow network: it relays TCP with a round trip of 40 ms. Its connections share 50 Mbit/s in each direction.
type slowLine struct {
	address        string
	sent, received atomic.Int64
}

const lineDelay, lineRate, lineChunk = 20 * time.Millisecond, 50e6 / 8, 32 << 10

func newSlowLine(b *testing.B, target string) *slowLine {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(b, err)
	line := &slowLine{address: l.Addr().String()}
	up, down := ratelimit.NewLimiter(lineRate, lineChunk), ratelimit.NewLimiter(lineRate, lineChunk)
	var relaying sync.WaitGroup
	b.Cleanup(func() { _ = l.Close(); relaying.Wait() })
	relaying.Go(func() {
		for near, err := l.Accept(); err == nil; near, err = l.Accept() {
			relaying.Go(func() {
				defer near.Close()
				defer context.AfterFunc(b.Context(), func() { _ = near.Close() })()
				<-time.After(2 * lineDelay) // Simulate the round trip of the TCP handshake.
				if far, err := net.Dial("tcp", target); err == nil {
					relaying.Go(func() { copySlowly(far, near, up, &line.sent) })
					copySlowly(near, far, down, &line.received)
				}
			})
		}
	})
	return line
}

func copySlowly(to, from net.Conn, limit *ratelimit.Limiter, count *atomic.Int64) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 32)
	go func() { // This goroutine exits when the connection `from` is closed.
		defer close(packets)
		for {
			data := make([]byte, lineChunk)
			n, err := from.Read(data)
			if err != nil {
				return
			}
			count.Add(int64(n))
			packets <- packet{data[:n], time.Now().Add(limit.ReserveN(time.Now(), n).Delay() + lineDelay)}
		}
	}()
	for p := range packets {
		<-time.After(time.Until(p.due))
		_, _ = to.Write(p.data) // The error is ignored, because the copy in the other direction notices a broken connection.
	}
	_ = to.Close()
}
