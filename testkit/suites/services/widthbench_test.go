//go:build e2e

// This file times the everyday features through the CLI, the API and the console, at a usual size and at ten times it.

package services

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/require"
)

// A feature is a line of the shell, which may use the function get for a path of the API or the console.
type feature struct {
	rounds int
	line   string
}

// A dimension is something that grows, with the features whose cost may depend on it.
type dimension struct {
	name     string
	usual    int
	grow     func(s *sizedServer, from, to int)
	features []feature
}

// reads returns features that change nothing. One that begins with a slash is a path.
func reads(lines ...string) (features []feature) {
	for _, line := range lines {
		if strings.HasPrefix(line, "/") {
			features = append(features, feature{10, "get '" + line + "'"})
		} else {
			features = append(features, feature{5, "forgeyard " + line})
		}
	}
	return features
}

func changes(lines ...string) (features []feature) {
	for _, line := range lines {
		features = append(features, feature{1, "forgeyard " + strings.TrimPrefix(line, "forgeyard ")})
	}
	return features
}

func dimensions() []dimension {
	const page = "/console/environments/"
	return []dimension{{
		"rollouts", 30, (*sizedServer).growHistory, slices.Concat(
			reads("env status old/production", "env history old/production", "release list old", "cluster doctor || :",
				"env plan old/production", "__complete env deploy old/production ''", "/console/", "/console/releases",
				page+"old/production", page+"old/production?tab=history", "/v1/environments/old/production/undo"),
			changes(shipLine("old", "site-service.yaml"), "env rollback old/production --wait")),
	}, {
		"lines", 100_000, (*sizedServer).growLog, slices.Concat(
			reads("env logs talk/production", "env logs talk/production --grep '(?i)timed? ?out|refused'",
				"env logs talk/production --process web", page+"talk/production/log",
				page+"talk/production/log?grep=fatal"),
			changes("env logs talk/production --since 1h", "env logs talk/production --since 1h -o json",
				"env logs talk/production --until 2h", `env logs talk/production --grep ' [5-9]\d{2} '`)),
	}, {
		"uploads", 1500, (*sizedServer).growUploads,
		changes("env backup files/production", "env backup files/production --drill",
			"env restore files/production --yes"),
	}, {
		"SQLite databases", 30, (*sizedServer).growTenants, changes(
			"env backup tenants/production", "env backup tenants/production --drill",
			shipLine("tenants", "tenants.yaml"), "env undo tenants/production --yes"),
	}, {
		"tables", 70, (*sizedServer).growTables, slices.Concat(
			reads("env status db/production", "env backup db/production --list", page+"db/production?tab=data"),
			changes("env backup db/production", "env backup db/production --drill", shipLine("app", "app.yaml"),
				"env undo app/production --yes", "env restore db/production --at \"$(date +'%F %T.%N')\" --yes",
				"env restore db/production --yes")),
	}, {
		"lines of a job", 100_000, (*sizedServer).growJob, slices.Concat(
			changes("run logs $(cat run)"), reads("run logs $(cat run) --tail 100", "run show $(cat run)"),
			[]feature{{5, "get /console/runs/$(cat run)"}}),
	}, {
		"environments", 3, func(s *sizedServer, _, to int) { s.startContainers(to) }, slices.Concat(
			reads("env list", "env status app1/production", "env logs app1/production", "host list", "cluster status",
				"cluster doctor || :", "cluster whatif --lose host-1 || :", "domain list", "secret list",
				"__complete env status ''", "/v1/environments", "/metrics", "/console/", "/console/environments",
				page+"app1/production"),
			changes("env exec app1/production -- true", "env var set app1/production N=$(date +%N)",
				"env restart app1/production --wait", shipLine("app1", "small.yaml"))),
	}}
}

func (s *sizedServer) growHistory(from, to int) {
	if from == 0 {
		s.startSite("old", "")
	}
	s.sh(fmt.Sprintf("for _ in $(seq %d); do %s; done", to-from, shipLine("old", "site-service.yaml")))
}

func (s *sizedServer) growLog(from, to int) {
	if from == 0 {
		s.startSite("talk", "")
	}
	s.printLines("talk", to-from)
}

func (s *sizedServer) growVolume(project, more string, from, uploads, databases int) {
	if from == 0 {
		s.startSite(project, more)
	}
	s.addFiles(s.Hosts()[0].Dir()+"/environments/"+project+"/production", uploads, databases)
	s.run("env", "backup", project+"/production", "--init")
}

func (s *sizedServer) growUploads(from, to int) { s.growVolume("files", "", from, to, 0) }

func (s *sizedServer) growTenants(from, to int) {
	s.growVolume("tenants", "", from, 0, to)
	s.write("tenants.yaml", plainSite+fmt.Sprintf("before: [echo, '%d']", to))
}

// tablesURL leads to the database of growTables.
const tablesURL = "postgres://postgres:first@127.0.0.1:5432/postgres"

func (s *sizedServer) growTables(from, to int) {
	if from == 0 {
		s.run("env", "set", s.write("db.yaml", "{name: db/production, hosts: [env=production], "+
			"listen: '127.0.0.1:5432', "+s.backupField("db", distantCron())+"}"))
		s.sh("{ cat backup.env; echo POSTGRES_PASSWORD=first; } | forgeyard secret import - --env db/production")
		files, _ := guide(s.t, "database.md")
		text := regexp.MustCompile(`postgres:17\S*`).ReplaceAllString(files["service.yaml"], "image")
		service := s.write("service.yaml", text)
		s.run("release", "create", "db", "1", "--file", postgresImage(s.t, s.rt), "--file", service)
		s.run("env", "deploy", "db/production", "1", "--wait")
		s.run("env", "backup", "db/production", "--init")
		s.setSite("app", "rollout: {watch: 0s, backup_first: [db/production]}")
		s.sh(shipLine("app", s.write("app.yaml", "run: exec busybox httpd -f -p 127.0.0.1:$PORT")))
	}
	s.sh(fmt.Sprintf(`psql -v ON_ERROR_STOP=1 %s <<'END'
SELECT format('CREATE TABLE t%%s (id serial PRIMARY KEY, name text)', n),
       format('INSERT INTO t%%s (name) SELECT generate_series(1, 10)', n) FROM generate_series(%d, %d) n \gexec
END`, tablesURL, from+1, to))
	s.write("app.yaml", fmt.Sprintf("run: exec busybox httpd -f -p 127.0.0.1:$PORT\n"+
		"before: [psql, '%s', -c, 'ALTER TABLE t1 ADD c%d int']", tablesURL, to))
}

func (s *sizedServer) growJob(_, to int) {
	s.sh(fmt.Sprintf(`forgeyard run submit -o name -- seq -f 'line %%.0f of the output of a test' %d | cut -d/ -f2 >run
		forgeyard run logs $(cat run) --follow >/dev/null`, to))
}

// widthResult has the costs of a feature at both sizes.
type widthResult struct {
	line, size   string
	usual, large cost
}

func (r widthResult) ratio() float64 { return r.large.cpu.Seconds() / r.usual.cpu.Seconds() }

// BenchmarkWidth prints the features whose CPU time grows most first. FORGEYARD_WIDTH may name some dimensions.
func BenchmarkWidth(b *testing.B) {
	onSizedServer(b, func(b *testing.B, s *sizedServer) {
		socket := strings.TrimPrefix(s.Nodes()[0].Socket(), "unix://")
		get := `get() { curl -fsS --unix-socket ` + socket + ` "http://localhost$1"; }; `
		var results []widthResult
		defer func() { reportWidth(b, results) }()
		for _, d := range dimensions() {
			if !slices.Contains(strings.Split(cmp.Or(os.Getenv("FORGEYARD_WIDTH"), d.name), ","), d.name) {
				continue
			}
			measure := func(from, to int) (costs []cost) {
				d.grow(s, from, to)
				s.rest()
				for _, f := range d.features {
					s.awaitBackups()
					costs = append(costs, s.measure(f.rounds, get+f.line))
				}
				return costs
			}
			usual, large := measure(0, d.usual), measure(d.usual, 10*d.usual)
			for i, f := range d.features {
				results = append(results, widthResult{f.line, fmt.Sprint(d.usual, " ", d.name), usual[i], large[i]})
			}
		}
	})
}

// awaitBackups waits for those that follow a restore, so that they do not count towards the next feature.
func (s *sizedServer) awaitBackups() {
	s.await("no task is open", func() bool {
		<-time.After(100 * time.Millisecond)
		return s.holds(`SELECT NOT EXISTS (SELECT FROM forge.commands WHERE finished_at IS NULL)`)
	})
}

func reportWidth(b *testing.B, results []widthResult) {
	require.NotEmpty(b, results)
	slices.SortStableFunc(results, func(x, y widthResult) int { return cmp.Compare(y.ratio(), x.ratio()) })
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nratio\tCPU\tat ten times\ttime\tat ten times\tusual size\tfeature")
	ms := func(d time.Duration) time.Duration { return d.Round(time.Millisecond) }
	for _, r := range results {
		fmt.Fprintf(table, "%.1f\t%s\t%s\t%s\t%s\t%s\t%.80s\n",
			r.ratio(), ms(r.usual.cpu), ms(r.large.cpu), ms(r.usual.wall), ms(r.large.wall), r.size, r.line)
	}
	require.NoError(b, table.Flush())
	b.Log(text.String())
	b.ReportMetric(results[0].ratio(), "worst-x")
	b.ReportMetric(results[len(results)/2].ratio(), "median-x")
}
