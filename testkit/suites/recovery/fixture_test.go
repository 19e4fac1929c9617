//go:build e2e

// This file contains the fixture of the recovery tests: a fleet whose three coordinator roles are all
// busy, and helpers that run the documented recovery steps.

package recovery

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	deploymodel "github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
	"github.com/forgeyard/forgeyard/testkit/s3test"
)

const (
	patience = 60 * time.Second
	poll     = 25 * time.Millisecond
)

type site struct {
	*fleet.Fleet
	t      *testing.T
	exe    string
	bucket *s3test.Server
	vars   map[string]string // the variables that the manual uses
	hold   atomic.Bool       // if set, the bucket refuses to update a release channel's pointer
	held   atomic.Int64
}

func start(t *testing.T) *site {
	s := &site{t: t, bucket: s3test.New(t), exe: product.Binary(t)}
	s.bucket.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if s.hold.Load() && r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "stable.json") {
			s.held.Add(1)
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		server.ServeHTTP(w, r)
	})
	dir, err := os.MkdirTemp("", "fyrec") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	s.Fleet, err = fleet.Start(s.ctx(), fleet.Options{Dir: dir, Binary: s.exe, Agents: 1, Modules: true, Env: []string{
		fleet.CheapJobs, "FORGEYARD_LEASE_TTL=10s", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_EC2_METADATA_DISABLED=true",
		fmt.Sprintf(`FORGEYARD_RELEASE_PUBLISHERS=[S3(name: "bucket", url: %q)]`, s.bucket.URL),
	}})
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, s.Stop(s.ctx()))
		if t.Failed() {
			t.Logf("logs are kept in %s", dir)
			return
		}
		require.NoError(t, os.RemoveAll(dir))
	})
	s.vars = map[string]string{"CLUSTER_ID": s.Cluster().String(), "PKI": filepath.Join(dir, "pki"), "EXPORT": filepath.Join(dir, "raft.snapshot")}
	s.workOn(s.Nodes()[0])
	return s
}

func (s *site) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	s.t.Cleanup(cancel)
	return ctx
}

func home(n *fleet.Node) string { return filepath.Dir(n.DataDir()) }

// workOn sets the variables NODE, CONFIG and NEW, so that the test's offline recovery commands act on node n.
func (s *site) workOn(n *fleet.Node) {
	s.vars["NODE"], s.vars["CONFIG"], s.vars["NEW"] = n.Name, filepath.Join(home(n), "forgeyard.ron"), filepath.Join(s.t.TempDir(), "identity")
}

// try runs a CLI command, and returns its output and exit code. Commands that need a daemon use the first daemon's administration socket.
func (s *site) try(line string) (out string, code int) {
	cmd := exec.CommandContext(s.ctx(), s.exe, strings.Fields(os.Expand(line, func(name string) string { return s.vars[name] }))...)
	cmd.Env = append(os.Environ(), "FORGEYARD_ENDPOINTS=unix://"+filepath.Join(s.Nodes()[0].DataDir(), "admin.sock"))
	text, err := cmd.CombinedOutput()
	require.NotNil(s.t, cmd.ProcessState, "%v", err)
	return string(text), cmd.ProcessState.ExitCode()
}

func (s *site) run(line string) string {
	s.t.Helper()
	out, code := s.try(line)
	require.Zero(s.t, code, "%s\n%s", line, out)
	return out
}

func (s *site) refused(code, line string) string {
	s.t.Helper()
	out, exit := s.try(line)
	require.Equal(s.t, 5, exit, out)
	require.Contains(s.t, out, code)
	return out
}

// commands returns the commands under a heading of a page of the manual, without the word "forgeyard".
func (s *site) commands(page, heading string) (lines []string) {
	s.t.Helper()
	text, err := os.ReadFile("../../../docs/" + page)
	require.NoError(s.t, err)
	_, section, _ := strings.Cut(string(text), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, match := range regexp.MustCompile(`(?m)^forgeyard (.*)$`).FindAllStringSubmatch(section, -1) {
		lines = append(lines, match[1])
	}
	require.NotEmpty(s.t, lines, heading)
	return lines
}

// follow runs the commands under a heading of docs/reference/quorum.md.
func (s *site) follow(heading string) (out string) {
	s.t.Helper()
	for _, line := range s.commands("reference/quorum.md", heading) {
		out += s.run(line)
	}
	s.t.Log(out)
	return out
}

// replaceSteps runs part of the manual's procedure for replacing a node. "first" and "last" are inclusive step numbers, starting at 1.
func (s *site) replaceSteps(first, last int) {
	s.t.Helper()
	for _, line := range s.commands("lost-machine.md", "Replace a node by hand")[first-1 : last] {
		s.t.Log(s.run(line))
	}
}

// rejoin makes n a voter again, using the documented steps for replacing a node.
func (s *site) rejoin(n *fleet.Node) {
	s.workOn(n)
	s.replaceSteps(2, 4)
	for _, ext := range []string{".crt", ".key"} {
		content, err := os.ReadFile(filepath.Join(s.vars["NEW"], "node"+ext))
		require.NoError(s.t, err)
		require.NoError(s.t, os.WriteFile(filepath.Join(home(n), "tls", n.Name+ext), content, 0o600))
	}
	require.NoError(s.t, n.StartJoining(filepath.Join(s.vars["NEW"], "join-token")))
	s.await("the promotion of "+n.Name, func() bool { _, code := s.try("cluster promote $NODE --yes"); return code == 0 })
}

func (s *site) await(what string, ok func() bool) {
	s.t.Helper()
	for ctx := s.ctx(); !ok(); <-time.After(poll) {
		require.NoError(s.t, ctx.Err(), what)
	}
}

func (s *site) awaitVoters(n int) health.ClusterStatus {
	s.t.Helper()
	status, err := s.Nodes()[0].WaitStatus(s.ctx(), "all voters and roles", func(c health.ClusterStatus) bool {
		return c.Headline != health.NoQuorum && c.Quorum.VotersHealthy == n && len(c.Members) == n && c.Roles.Runnable >= 3 && c.Roles.Active == c.Roles.Runnable
	})
	require.NoError(s.t, err)
	return status
}

// exits starts a daemon and returns what it logged before it ended by itself.
func (s *site) exits(n *fleet.Node) string {
	s.t.Helper()
	before, _ := os.ReadFile(n.LogFile())
	require.NoError(s.t, n.Resume(s.ctx()))
	code, err := n.WaitExit(s.ctx())
	require.NoError(s.t, err)
	require.NotZero(s.t, code)
	log, err := os.ReadFile(n.LogFile())
	require.NoError(s.t, err)
	return string(log[len(before):])
}

func (s *site) kill(nodes ...*fleet.Node) {
	for _, n := range nodes {
		require.NoError(s.t, n.Kill())
	}
}

func (s *site) number(sql string, args ...any) (n int64) {
	s.t.Helper()
	require.NoError(s.t, s.Query(s.ctx(), sql, args, &n))
	return n
}

func (s *site) connect() *pgx.Conn {
	c, err := pgx.Connect(s.ctx(), s.DSN("postgres"))
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// business returns checksums of the artifact store and of each table with user data. It skips the outbox, because a recovery adds an event to it.
func (s *site) business() map[string]string {
	var tables []string
	require.NoError(s.t, s.Query(s.ctx(), "SELECT array_agg(tablename::text) FROM pg_tables WHERE schemaname = 'forge' AND tablename <> 'outbox'", nil, &tables))
	sums, c := map[string]string{"artifact store": s.checksum(filepath.Join(s.Dir(), "cas"))}, s.connect()
	for _, table := range tables {
		var sum string
		require.NoError(s.t, c.QueryRow(s.ctx(), "SELECT coalesce(md5(string_agg(t::text, '' ORDER BY t::text)), '') FROM forge."+table+" t").Scan(&sum))
		sums[table] = sum
	}
	return sums
}

func (s *site) checksum(dirs ...string) string {
	sum := sha256.New()
	for _, dir := range dirs {
		require.NoError(s.t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			content, err := os.ReadFile(path)
			fmt.Fprintf(sum, "%s %x\n", path, sha256.Sum256(content))
			return err
		}))
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

func (s *site) createRelease(version string) {
	file := filepath.Join(s.t.TempDir(), "app")
	require.NoError(s.t, os.WriteFile(file, []byte(version), 0o600))
	s.run("release create app " + version + " --file " + file)
	s.run("release channel set app/stable --publish bucket")
}

// The helpers below send a request to the first daemon. Each returns the id from the response, or "" if the request was refused.

func (s *site) promote(version string) string {
	var p model.Promotion
	_ = s.Nodes()[0].Call(s.ctx(), http.MethodPost, "/v1/channels/app/stable/promote", model.PromoteRequest{Version: version}, &p)
	return p.ID
}

func (s *site) deploy(version string) string {
	resp, err := http.Post(s.Nodes()[0].Endpoint()+"/v1/deployments", "application/octet-stream", strings.NewReader(string(deploytest.Artifact(version))))
	require.NoError(s.t, err)
	defer resp.Body.Close()
	var target deploymodel.Target
	require.NoError(s.t, json.NewDecoder(resp.Body).Decode(&target))
	return target.ID
}

func (s *site) submit() string {
	var run struct{ ID string }
	_ = s.Nodes()[0].Call(s.ctx(), http.MethodPost, "/v1/runs", fleet.ShellRun("job", 1, "true"), &run)
	return run.ID
}

func (s *site) promotion(id string) (p model.Promotion) {
	s.t.Helper()
	require.NotEmpty(s.t, id)
	s.await("the end of the promotion", func() bool {
		return s.Nodes()[0].Call(s.ctx(), http.MethodGet, "/v1/promotions/"+id, nil, &p) == nil && p.State.Final()
	})
	return p
}

func (s *site) deployment(id string) (t deploymodel.Target) {
	s.t.Helper()
	require.NotEmpty(s.t, id)
	s.await("the end of the deployment", func() bool {
		return s.Nodes()[0].Call(s.ctx(), http.MethodGet, "/v1/deployments/"+id, nil, &t) == nil && t.State.Final() && (t.Deployment == nil || t.Deployment.Phase == "done")
	})
	return t
}

// works checks that the fleet can run a job, promote a release and deploy policy modules.
func (s *site) works(version string) {
	s.t.Helper()
	s.createRelease(version)
	require.Equal(s.t, model.Published, s.promotion(s.promote(version)).State)
	s.await("a deployment goes live", func() bool {
		t := s.deployment(s.deploy(version))
		// The deployment may be refused while a node is still catching up.
		require.Contains(s.t, []deploymodel.State{deploymodel.Live, deploymodel.Refused}, t.State, t.Cause)
		return t.State == deploymodel.Live
	})
	require.NotEmpty(s.t, s.submit())
	require.NoError(s.t, s.WaitTerminal(s.ctx()))
	v, err := s.Check(s.ctx())
	require.NoError(s.t, err)
	require.Empty(s.t, v.Problems())
	require.Equal(s.t, v.Submitted, v.Succeeded)
}
