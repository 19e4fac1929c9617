//go:build e2e

// This file measures what a push costs in a large repository, among many refs, and beside many running builds. All
// against a real Gitea.

package builds

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
)

// timedRepo is a repository whose jobs note in a file when their first command ran.
type timedRepo struct {
	*pushes.Repo
	m          *team
	name, head string
	starts     string
	pushes     int
	green      time.Duration // green is the time from the end of the latest build's last command until Gitea has the commit status.
	webhook    time.Duration // the time from the last push until Gitea sent its webhook
}

func (m *team) timedRepo(name string) *timedRepo {
	return &timedRepo{Repo: m.create(name), m: m, name: owner + "/" + name, starts: m.t.TempDir()}
}

// atGitea returns the path of Gitea's own copy of the repository. Writing to it directly avoids the hooks that Gitea runs for each ref.
func (r *timedRepo) atGitea() string {
	return filepath.Join(filepath.Dir(r.m.gitea.TokenFile), "data", "gitea-repositories", r.name+".git")
}

// sh runs a script with arguments, and returns how long it took.
func sh(b testing.TB, stdin, script string, args ...string) time.Duration {
	cmd, begun := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...), time.Now()
	cmd.Stdin, cmd.Env = strings.NewReader(stdin), append(os.Environ(), "GIT_CONFIG_GLOBAL="+os.DevNull)
	out, err := cmd.CombinedOutput()
	require.NoError(b, err, "%s", out)
	return time.Since(begun)
}

// push pushes a small commit whose build has the given number of jobs. It returns the time from the
// end of `git push` until all the jobs have started.
func (r *timedRepo) push(jobs int) time.Duration {
	r.pushes++
	file := "jobs:\n"
	for i := range jobs {
		file += fmt.Sprintf("  job%d: {run: 'date +%%s%%N >>%s/$FORGEYARD_COMMIT; sleep 0.2'}\n", i, r.starts)
	}
	r.head = r.Commit(trunk, r.head, pushes.Files{buildFile: file, "changed": strings.Repeat(fmt.Sprintln("push", r.pushes), 1000)})
	r.Git("push", "--quiet", "origin", "main")
	pushed := time.Now()
	var times []string
	r.m.await("the jobs have begun", func() bool {
		text, _ := os.ReadFile(filepath.Join(r.starts, r.head))
		times = strings.Fields(string(text))
		return len(times) == jobs
	})
	last, err := strconv.ParseInt(slices.Max(times), 10, 64)
	require.NoError(r.m.t, err)
	var hinted time.Time
	require.NoError(r.m.t, r.m.fleet.Query(r.m.t.Context(), `SELECT coalesce(hinted_at, now()) FROM forge.repositories WHERE name = $1`, []any{r.name}, &hinted))
	r.webhook = hinted.Sub(pushed)
	r.m.awaitRow(`SELECT finished_at IS NOT NULL FROM forge.builds WHERE commit = '` + r.head + `'`)
	r.m.awaitRow(`SELECT NOT EXISTS (SELECT FROM forge.statuses WHERE commit = '` + r.head + `' AND context = 'forgeyard/push' AND sent <> version)`)
	r.green = time.Since(time.Unix(0, last).Add(200 * time.Millisecond)) // Add the 200 ms for which the job's command sleeps.
	return time.Unix(0, last).Sub(pushed)
}

func (m *team) awaitRow(sql string) {
	m.await(sql, func() (ok bool) { return m.fleet.Query(m.t.Context(), sql, nil, &ok) == nil && ok })
}

// medians collects durations by benchmark metric name, in order to report the median of each.
type medians map[string][]time.Duration

func (f medians) add(unit string, d time.Duration) { f[unit] = append(f[unit], d) }

// report reports each figure, and the ratio of two of them.
func (f medians) report(b *testing.B, ratio, dividend, divisor string) {
	ms := map[string]float64{}
	for unit, all := range f {
		slices.Sort(all)
		ms[unit] = (all[len(all)/2] + all[(len(all)-1)/2]).Seconds() * 500
		b.ReportMetric(ms[unit], unit)
	}
	b.ReportMetric(ms[dividend]/ms[divisor], ratio)
	b.ReportMetric(0, "ns/op")
}

// largeRepo returns a repository with the Go toolchain's src folder. Its first build has already created the base archive, which the only agent has cached.
func largeRepo(b *testing.B) (*team, *timedRepo) {
	m := newTeamWith(b, "1m", fleet.Options{Agents: 1})
	r := m.timedRepo("large")
	var stream strings.Builder
	root, err := exec.Command("go", "env", "GOROOT").Output()
	require.NoError(b, err)
	files := os.DirFS(filepath.Join(strings.TrimSpace(string(root)), "src"))
	fmt.Fprintf(&stream, "commit %s\ncommitter test <test@example.org> %d +0000\ndata 0\n", trunk, pushes.CommitTime)
	require.NoError(b, fs.WalkDir(files, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		content, err := fs.ReadFile(files, name)
		fmt.Fprintf(&stream, "M 100644 inline %q\ndata %d\n%s\n", name, len(content), content)
		return err
	}))
	sh(b, stream.String(), `git -C "$1" fast-import --quiet --depth=0; cp "$1"/objects/pack/* "$2"/objects/pack/; git -C "$2" update-ref refs/tags/start $(git -C "$1" rev-parse main)`, r.Dir, r.atGitea())
	r.head = r.Git("rev-parse", trunk)
	m.run("repo", "add", "work", r.name)
	m.awaitRow(`SELECT polled_at IS NOT NULL FROM forge.repositories`)
	r.push(1)
	return m, r
}

// rest waits for background work that would distort the benchmark. First, the agent must have cached the given number of source
// trees, whose paths rest returns. Second, Gitea must be idle: it computes language statistics for seconds after each push.
func (r *timedRepo) rest(b *testing.B, count int) (trees []string) {
	r.m.await("the trees are prepared", func() bool {
		trees, _ = filepath.Glob(filepath.Join(r.m.fleet.Dir(), "*", "data", "cache", "tree*"))
		return len(trees) >= count
	})
	r.m.await("Gitea is idle", func() bool { return cpuDuring(b, r.m.gitea.PID, 500*time.Millisecond) < 5 })
	return trees
}

// clones measures how long n concurrent clones of depth 1 take.
func (r *timedRepo) clones(b *testing.B, n int) time.Duration {
	dir := b.TempDir()
	defer os.RemoveAll(dir)
	return sh(b, "", `for i in $(seq $3); do git clone --quiet --depth 1 --branch main "$1" "$2/$i" & pids="$pids $!"; done; for p in $pids; do wait $p; done`,
		r.m.gitea.PushURL(owner, r.name), dir, fmt.Sprint(n))
}

// BenchmarkLargeRepository times a one-job build of a large repository. It compares that with a git
// clone, and with doing the same work without Forgeyard.
func BenchmarkLargeRepository(b *testing.B) {
	m, r := largeRepo(b)
	hand, figures := b.TempDir(), medians{}
	sh(b, "", `cd "$1"; git clone --quiet "$2" work; git -C work remote set-url origin "$3"; git -C work archive -o ../tree.tar HEAD`, hand, r.Dir, m.gitea.PushURL(owner, r.name))
	var base string
	require.NoError(b, m.fleet.Query(b.Context(), `SELECT encode(digest, 'hex') FROM forge.source_bases`, nil, &base))
	const rounds = 3
	before, packed := storedBytes(b, m, base[2:])
	for range rounds {
		require.NoError(b, os.RemoveAll(r.rest(b, 1)[0]))
		figures.add("unprepared-ms", r.push(1))
		r.rest(b, 1)
		figures.add("job-ms", r.push(1))
		r.rest(b, 1)
		figures.add("clone-ms", r.clones(b, 1))
		figures.add("checkout-ms", sh(b, "", `cd "$1"/work; git fetch --quiet; git checkout --quiet origin/main`, hand))
		figures.add("tar-ms", sh(b, "", `tar -xf "$1"/tree.tar -C "$2"`, hand, b.TempDir()))
	}
	after, _ := storedBytes(b, m, base[2:])
	figures.report(b, "x-clone", "job-ms", "clone-ms")
	b.ReportMetric(100*float64(after-before)/(2*rounds)/float64(packed), "stored-%")
}

// storedBytes returns the total size of the artifact store, and the size of the named file in it.
func storedBytes(b *testing.B, m *team, name string) (all, named int64) {
	require.NoError(b, filepath.Walk(filepath.Join(m.fleet.Dir(), "cas"), func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			if all += info.Size(); info.Name() == name {
				named = info.Size()
			}
		}
		return nil // Ignore the error, because a temporary file may have been removed meanwhile.
	}))
	require.NotZero(b, named)
	return all, named
}

// BenchmarkLargeFourJobs compares a push with four jobs against four clones at once.
func BenchmarkLargeFourJobs(b *testing.B) {
	_, r := largeRepo(b)
	figures := medians{}
	r.push(4)
	for range 3 {
		r.rest(b, 4)
		figures.add("jobs-ms", r.push(4))
		figures.add("green-ms", r.green)
		r.rest(b, 4)
		figures.add("clones-ms", r.clones(b, 4))
	}
	figures.report(b, "x-clones", "jobs-ms", "clones-ms")
}

// addRefs creates n branches, each with one commit on top of head. If tags is true, it also tags each commit.
func addRefs(b *testing.B, dir, head string, n int, file string, tags bool) {
	var stream strings.Builder
	for i := 1; i <= n; i++ {
		fmt.Fprintf(&stream, "commit refs/heads/topic-%d\nmark :%[1]d\ncommitter test <test@example.org> %d +0000\ndata 0\nfrom %s\nM 100644 inline %s\ndata %d\n%s\n",
			i, pushes.CommitTime+i, head, buildFile, len(file), file)
		if tags {
			fmt.Fprintf(&stream, "reset refs/tags/v%d\nfrom :%[1]d\n\n", i)
		}
	}
	sh(b, stream.String(), `git -C "$1" fast-import --quiet; git -C "$1" pack-refs --all`, dir)
}

// BenchmarkManyRefs alternates pushes to a small repository and to one with 5,000 branches and 5,000 tags.
func BenchmarkManyRefs(b *testing.B) {
	m := newTeam(b, "1m")
	small, many, figures := m.timedRepo("small"), m.timedRepo("many"), medians{}
	many.head = many.Commit(trunk, "", pushes.Files{"README": ""})
	many.Git("push", "--quiet", "origin", "main")
	addRefs(b, many.atGitea(), many.head, 5000, "", true)
	m.run("repo", "add", "work", small.name)
	m.run("repo", "add", "work", many.name)
	m.awaitRow(`SELECT bool_and(polled_at IS NOT NULL) FROM forge.repositories`)
	small.push(1)
	many.push(1)
	for range 7 {
		figures.add("small-ms", small.push(1))
		figures.add("webhook-ms", small.webhook)
		figures.add("many-ms", many.push(1))
		figures.add("listing-ms", sh(b, "", `git ls-remote "$1" >/dev/null`, m.gitea.PushURL(owner, many.name)))
	}
	figures.report(b, "x-small", "many-ms", "small-ms")
}

// BenchmarkBesideBuilds times a push on an idle fleet, and then with 200 other builds running. Each of those builds has 10 jobs
// waiting for an agent. They belong to a plain Git repository, because Gitea would take minutes to accept their commit statuses.
func BenchmarkBesideBuilds(b *testing.B) {
	m := newTeamWith(b, "1m", fleet.Options{Git: true})
	own, other, figures := m.timedRepo("own"), pushes.NewRepo(b, filepath.Join(m.fleet.GitDir(), "other.git")), medians{}
	head := other.Commit(trunk, "", pushes.Files{"README": ""})
	m.run("repo", "add", "work", own.name)
	m.run("repo", "add", "local", "other")
	m.awaitRow(`SELECT bool_and(polled_at IS NOT NULL) FROM forge.repositories`)
	own.push(1)
	for range 5 {
		figures.add("alone-ms", own.push(1))
	}
	addRefs(b, other.Dir, head, 200, "jobs: {wait: {labels: [nobody], run: 'true', matrix: {n: [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]}}}", false)
	m.awaitRow(`SELECT count(*) = 200 FROM forge.builds WHERE state = 'running'`)
	for range 5 {
		figures.add("beside-ms", own.push(1))
	}
	figures.report(b, "x-alone", "beside-ms", "alone-ms")
}
