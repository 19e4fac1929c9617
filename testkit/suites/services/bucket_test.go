//go:build e2e

// This file tests a fleet whose artifact store is MinIO. A proxy in front of MinIO adds the latency
// and limits of a commercial S3 service. The tests count requests instead of timing them.

package services

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/farbucket"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

type bucketTeam struct {
	*team
	proxy  *farbucket.Proxy
	client *minio.Client // client connects to MinIO directly, without the proxy.
	bucket string
	sites  int
}

func newProxiedBucket(t testing.TB, behavior farbucket.Behavior) (miniotest.Bucket, *farbucket.Proxy) {
	// Connect the proxy directly to MinIO, because miniotest's own front server opens a new connection for each request.
	var server atomic.Pointer[string]
	bucket := miniotest.New(t, func(r *http.Response) error { server.Store(&r.Request.URL.Host); return nil })
	t.Cleanup(miniotest.Stop)
	return bucket, farbucket.New(t, *server.Load(), behavior)
}

func newBucketTeam(t testing.TB, opts fleet.Options, behavior farbucket.Behavior) *bucketTeam {
	locked, proxy := newProxiedBucket(t, behavior)
	m := &bucketTeam{proxy: proxy, client: locked.Client, bucket: locked.Name + "-store"}
	require.NoError(t, m.client.MakeBucket(t.Context(), m.bucket, minio.MakeBucketOptions{}))
	opts.CAS = "s3://" + m.bucket + "/fleet?insecure=true&endpoint=" + m.proxy.Addr
	opts.Env = []string{"AWS_ACCESS_KEY_ID=" + miniotest.AccessKey, "AWS_SECRET_ACCESS_KEY=" + miniotest.SecretKey}
	m.team = newTeam(t, opts, "rollout: {watch: 0s}")
	return m
}

// site writes a folder with a service and new, unique files. A tenth of them are JSON files, which the daemon has to read.
func (m *bucketTeam) site(files int) string {
	m.sites++
	dir := fmt.Sprint("site-", m.sites)
	require.NoError(m.t, os.Mkdir(filepath.Join(m.dir, dir), 0o700))
	exe, err := os.Executable()
	require.NoError(m.t, err)
	m.write(dir+"/service.yaml", fmt.Sprintf("run: [%q, service]\nhealth: {steady: 0s}\n", exe))
	for i := range files - 1 {
		extension := map[bool]string{true: "json", false: "html"}[i%10 == 0]
		m.write(fmt.Sprintf("%s/page-%d.%s", dir, i, extension), strings.Repeat(fmt.Sprintln(dir, i), 100))
	}
	return filepath.Join(m.dir, dir)
}

func shipSite(dir string, more ...string) []string {
	return append([]string{"ship", production, "--service", dir + "/service.yaml", "--file", dir}, more...)
}

// finishedLog creates a finished run whose log has one chunk per line. It writes the chunks directly, because an agent sends only two per second.
func (m *bucketTeam) finishedLog(lines int) (run, job, text string) {
	m.run("run", "exec", "--", "true")
	var lease string
	m.await("the end of the log", func() bool {
		return m.Query(m.t.Context(), `SELECT run_id, name, id FROM (SELECT j.run_id, j.name, l.id::text, l.log_final FROM forge.leases l
			JOIN forge.jobs j ON j.id = l.job_id ORDER BY j.run_id DESC LIMIT 1) newest WHERE log_final`, nil, &run, &job, &lease) == nil
	})
	encoder, err := zstd.NewWriter(nil)
	require.NoError(m.t, err)
	var starts, lengths []int
	var digests [][]byte
	var puts errgroup.Group
	puts.SetLimit(8)
	for i := range lines {
		line := fmt.Sprintf("ok %s/test-%d\n", run, i)
		frame := encoder.EncodeAll([]byte(line), nil)
		d := model.DigestOf(frame)
		starts, lengths, digests, text = append(starts, len(text)), append(lengths, len(line)), append(digests, d.Bytes()), text+line
		puts.Go(func() error {
			key := "fleet/blobs/sha256/" + d.Hex()[:2] + "/" + d.Hex()[2:] + "/COPY"
			_, err := m.client.PutObject(m.t.Context(), m.bucket, key, bytes.NewReader(frame), int64(len(frame)), minio.PutObjectOptions{SendContentMd5: true})
			return err
		})
	}
	require.NoError(m.t, puts.Wait())
	require.NoError(m.t, m.Query(m.t.Context(), `WITH chunks AS (INSERT INTO forge.log_chunks (lease_id, start, length, digest)
		SELECT $1::text::uuid, * FROM unnest($2::bigint[], $3::int[], $4::bytea[]))
		UPDATE forge.leases SET log_bytes = $5 WHERE id = $1::text::uuid RETURNING id::text`, []any{lease, starts, lengths, digests, len(text)}, &lease))
	return run, job, text
}

// readLog reads a log through the API, and calls first() when the first line has arrived.
func (m *bucketTeam) readLog(run, job string, first func()) string {
	r, err := http.NewRequestWithContext(m.t.Context(), http.MethodGet, m.Nodes()[0].Endpoint()+"/v1/runs/"+run+"/jobs/"+job+"/logs", nil)
	require.NoError(m.t, err)
	resp, err := http.DefaultClient.Do(r)
	require.NoError(m.t, err)
	defer resp.Body.Close()
	body := bufio.NewReader(resp.Body)
	line, err := body.ReadString('\n')
	require.NoError(m.t, err, line)
	first()
	rest, err := io.ReadAll(body)
	require.NoError(m.t, err)
	return line + string(rest)
}

func (m *bucketTeam) count(f func()) farbucket.Counts {
	m.proxy.Reset()
	f()
	return m.proxy.Counts()
}

// requireConcurrent asserts that an operation sends most of its S3 requests concurrently, and that their number grows
// about linearly. `few` holds the request counts for a small input, and `many` those for an input ten times as large.
func (m *bucketTeam) requireConcurrent(what string, few, many farbucket.Counts) {
	m.t.Logf("%s: %+v, and for ten times as many: %+v", what, few, many)
	require.LessOrEqual(m.t, many.Requests, 12*few.Requests, what)
	require.Less(m.t, many.Sequential, many.Requests/4, "%s: the requests wait for each other", what)
}

func TestReleaseFilesAreTransferredConcurrentlyToAndFromASlowBucket(t *testing.T) {
	limits := farbucket.Behavior{Delay: 25 * time.Millisecond, NoConditions: true, WriteInterval: time.Second}
	m := newBucketTeam(t, fleet.Options{Nodes: 3, Hosts: 1}, limits)
	limits.Delay = 250 * time.Millisecond
	m.proxy.Set(limits)

	ship := func(files int) farbucket.Counts {
		dir := m.site(files)
		return m.count(func() { m.run(shipSite(dir, "--no-deploy")...) })
	}
	m.requireConcurrent("ship", ship(30), ship(300))
	dir := m.site(200)
	created := m.count(func() { m.run("release", "create", "shop", "by-hand", "--file", dir) })
	require.Less(t, created.Sequential, created.Requests/4, "release create")
	deployed := m.count(func() { m.rollout("deploy", "by-hand", "--wait") })
	require.Less(t, deployed.Sequential, deployed.Requests/4, "a host downloads the files")

	m.run("run", "exec", "--artifact", "site=site", "--", "sh", "-c", "mkdir site; for n in $(seq 200); do echo built $n >site/$n; done")
	built := strings.TrimPrefix(strings.Fields(m.run("run", "list", "-o", "name"))[0], "run/")
	copied := m.count(func() { m.run("release", "create", "shop", "built", "--from-run", built) })
	require.Less(t, copied.Sequential, copied.Requests/4, "a release from a run")

	read := func(lines int) farbucket.Counts {
		run, job, want := m.finishedLog(lines)
		var early farbucket.Counts
		all := m.count(func() { require.Equal(t, want, m.readLog(run, job, func() { early = m.proxy.Counts() })) })
		if lines > 100 {
			require.Less(t, early.Sequential, all.Sequential, "the first line waits for the last")
		}
		return all
	}
	m.requireConcurrent("a log", read(40), read(400))

	_, report := m.try("cluster", "doctor")
	require.NotContains(t, report, "FY-CHECK-030", "a slow bucket is usable")
	asked := m.count(func() {
		for range 10 {
			m.try("cluster", "doctor")
		}
	})
	require.Less(t, asked.Requests, 15, "doctor reports the background probe")
}

func TestShipAndDoctorReportAnUnresponsiveBucket(t *testing.T) {
	m := newBucketTeam(t, fleet.Options{Nodes: 1, Hosts: 1}, farbucket.Behavior{})
	m.proxy.Set(farbucket.Behavior{Delay: time.Hour})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ship := m.command(ctx, shipSite(m.site(2), "--no-deploy")...)
	progress, err := ship.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, ship.Start())
	lines := bufio.NewScanner(progress)
	for _, want := range []string{"waiting for the daemon to write the uploaded files to the artifact store", "the artifact store did not answer in time"} {
		for !strings.Contains(lines.Text(), want) {
			require.True(t, lines.Scan(), "ship never said %q", want)
		}
	}
	awaitFinding := func(code string, present bool) {
		m.await(fmt.Sprint(code, " ", present), func() bool {
			_, report := m.try("cluster", "doctor")
			return strings.Contains(report, code) == present
		})
	}
	awaitFinding("FY-CHECK-030", true)
	m.proxy.Set(farbucket.Behavior{Delay: 250 * time.Millisecond})
	awaitFinding("FY-CHECK-065", true)
	awaitFinding("FY-CHECK-030", false)
	cancel()
	_ = ship.Wait() // The error is ignored, because the command may have succeeded meanwhile, or may have been killed.
	m.run(shipSite(m.site(2), "--no-deploy")...)
}

// command returns an exec.Cmd that runs the CLI with args, for a test that needs access to the process.
func (m *bucketTeam) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, scenario.Binary(m.t), args...)
	cmd.Env = []string{"FORGEYARD_ENDPOINTS=" + m.Nodes()[0].Endpoint(), "HOME=" + m.dir, "PATH=" + os.Getenv("PATH")}
	return cmd
}
