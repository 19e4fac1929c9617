//go:build e2e

// This file has benchmarks with a high-latency S3 bucket. They measure shipping a release (compared
// with rclone), reading a log, and how many S3 requests an idle fleet makes.

package services

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/farbucket"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

const (
	bucketRounds = 3
	// tenMinutesOfChunks is the number of log chunks of a job that prints for ten minutes. An agent sends a chunk every half second.
	tenMinutesOfChunks = 1200
)

func BenchmarkFarBucket(b *testing.B) {
	rclone := programs.Find(b, "rclone")
	for _, delay := range []time.Duration{25 * time.Millisecond, 200 * time.Millisecond} {
		b.Run(delay.String(), func(b *testing.B) {
			m := newBucketTeam(b, fleet.Options{Nodes: 1, Hosts: 1, Unrelayed: true}, farbucket.Behavior{Delay: delay})
			b.Run("log", func(b *testing.B) { m.measureLog(b, delay) })
			b.Run("files", func(b *testing.B) {
				m.compareWithRclone(b, rclone, func() (string, []string) { dir := m.site(1000); return dir, shipSite(dir) })
			})
			b.Run("image", func(b *testing.B) {
				service := m.write("image.yaml", "port: 8080\n")
				m.compareWithRclone(b, rclone, func() (string, []string) {
					dir := m.randomImage(4, 50_000_000)
					return dir, []string{"ship", production, "--service", service, "--image", dir}
				})
			})
		})
	}
}

func medianOf(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

func (m *bucketTeam) secondsOf(cmd *exec.Cmd) float64 {
	began := time.Now()
	out, err := cmd.CombinedOutput()
	require.NoError(m.t, err, "%s", out)
	return time.Since(began).Seconds()
}

// compareWithRclone ships new content in each round, and lets rclone copy the same folder through the same proxy.
func (m *bucketTeam) compareWithRclone(b *testing.B, rclone string, prepare func() (dir string, ship []string)) {
	var ours, theirs []float64
	var counts farbucket.Counts
	for round := range bucketRounds {
		dir, ship := prepare()
		inTurns(round, func() {
			counts = m.count(func() { ours = append(ours, m.secondsOf(m.command(b.Context(), append(ship, "--no-deploy")...))) })
		}, func() {
			cmd := exec.CommandContext(b.Context(), rclone, "copy", "--transfers", "16", dir, ":s3:"+m.bucket+"/rclone/"+filepath.Base(dir))
			cmd.Env = []string{
				"HOME=" + m.dir, "RCLONE_S3_PROVIDER=Minio", "RCLONE_S3_ENDPOINT=http://" + m.proxy.Addr, "RCLONE_S3_NO_CHECK_BUCKET=true",
				"RCLONE_S3_ACCESS_KEY_ID=" + miniotest.AccessKey, "RCLONE_S3_SECRET_ACCESS_KEY=" + miniotest.SecretKey,
			}
			theirs = append(theirs, m.secondsOf(cmd))
		})
		require.NoError(b, os.RemoveAll(dir))
	}
	b.Logf("seconds of each round: ship %.2f, rclone %.2f; the last ship: %+v", ours, theirs, counts)
	b.ReportMetric(medianOf(ours), "ship-s")
	b.ReportMetric(medianOf(theirs), "rclone-s")
	b.ReportMetric(medianOf(ours)/medianOf(theirs), "x-rclone")
}

func (m *bucketTeam) measureLog(b *testing.B, delay time.Duration) {
	run, job, want := m.finishedLog(tenMinutesOfChunks)
	var whole, first []float64
	for range bucketRounds {
		whole = append(whole, m.secondsOf(m.command(b.Context(), "run", "logs", run)))
		began := time.Now()
		require.Equal(b, want, m.readLog(run, job, func() { first = append(first, float64(time.Since(began))/float64(delay)) }))
	}
	b.Logf("seconds of each round: %.2f; the first line in round trips: %.1f", whole, first)
	b.ReportMetric(medianOf(whole), "log-s")
	b.ReportMetric(medianOf(first), "first-line-trips")
}

// randomImage writes an OCI layout with compressed layers of random bytes.
func (m *bucketTeam) randomImage(layers int, size int64) string {
	m.sites++
	dir := fmt.Sprint("image-", m.sites)
	require.NoError(m.t, os.MkdirAll(filepath.Join(m.dir, dir, "blobs/sha256"), 0o700))
	add := func(mediaType string, content []byte) v1.Descriptor {
		d := digest.FromBytes(content)
		m.write(dir+"/blobs/sha256/"+d.Encoded(), string(content))
		return v1.Descriptor{MediaType: mediaType, Digest: d, Size: int64(len(content))}
	}
	encode := func(document any) []byte {
		text, err := json.Marshal(document)
		require.NoError(m.t, err)
		return text
	}
	random := rand.NewChaCha8([32]byte{byte(m.sites)})
	config := v1.Image{Platform: v1.Platform{OS: "linux", Architecture: runtime.GOARCH}, RootFS: v1.RootFS{Type: "layers"}}
	manifest := v1.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: v1.MediaTypeImageManifest}
	for range layers {
		var layer bytes.Buffer
		compressed, plain := gzip.NewWriter(&layer), digest.Canonical.Digester()
		archive := tar.NewWriter(io.MultiWriter(compressed, plain.Hash()))
		require.NoError(m.t, archive.WriteHeader(&tar.Header{Name: "data", Mode: 0o644, Size: size}))
		_, err := io.CopyN(archive, random, size)
		require.NoError(m.t, errors.Join(err, archive.Close(), compressed.Close()))
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, plain.Digest())
		manifest.Layers = append(manifest.Layers, add(v1.MediaTypeImageLayerGzip, layer.Bytes()))
	}
	manifest.Config = add(v1.MediaTypeImageConfig, encode(config))
	index := v1.Index{Versioned: manifest.Versioned, Manifests: []v1.Descriptor{add(v1.MediaTypeImageManifest, encode(manifest))}}
	m.write(dir+"/"+v1.ImageIndexFile, string(encode(index)))
	m.write(dir+"/"+v1.ImageLayoutFile, string(encode(v1.ImageLayout{Version: v1.ImageLayoutVersion})))
	return filepath.Join(m.dir, dir)
}

// BenchmarkIdleBucket estimates how many S3 requests three idle daemons make in 30 days. It
// extrapolates from the requests during two probe intervals. It then adds the rarer work of each
// daemon: a write probe every half hour, and 120 garbage collections, based on one measured collection.
func BenchmarkIdleBucket(b *testing.B) {
	const daemons, month, window = 3, 30 * 24 * time.Hour, 8*time.Minute + 10*time.Second
	const collections, writeProbes = daemons * int(month/(6*time.Hour)), daemons * int(month/(30*time.Minute))
	m := newBucketTeam(b, fleet.Options{Nodes: daemons, Hosts: 1}, farbucket.Behavior{Delay: 25 * time.Millisecond})
	m.run(shipSite(m.site(10))...)
	collection := m.count(func() { m.run("gc", "run") })
	idle := m.count(func() {
		for end := time.Now().Add(window); time.Now().Before(end); <-time.After(15 * time.Second) {
			for _, n := range m.Nodes() { // Poll each daemon, because even an idle fleet is monitored.
				resp, err := http.Get(n.Endpoint() + "/metrics")
				require.NoError(b, err)
				require.NoError(b, resp.Body.Close())
			}
		}
	})
	b.Logf("in %s: %+v; in a collection: %+v", window, idle, collection)
	scale := float64(month) / float64(window)
	b.ReportMetric(float64(idle.Requests)*scale+float64(collections*collection.Requests+writeProbes), "requests/month")
	b.ReportMetric(float64(idle.Writes)*scale+float64(collections*collection.Writes+writeProbes), "writes/month")
}
