// This file measures for how long the undo of a migration leaves a site without writes, and without pages, with 100 MB
// and with 1 GB of data.

//go:build hosts

package hosts

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// addEvents holds the arguments of psql that add the rows with a range of numbers.
	addEvents = `-c 'CREATE TABLE IF NOT EXISTS events (id bigint PRIMARY KEY, body text)' \
    -c "INSERT INTO events SELECT n, repeat(md5(n::text), 6) || md5(random()::text) || md5(random()::text)
        FROM generate_series(%d, %d) n"`
	rowsInGigabyte = 3_200_000

	// The steps by hand use a repository that already has a dump, as the environment's has.
	byHandPrelude = `set -a; . ~installer/backup.env; set +a; export RESTIC_REPOSITORY=s3:http://` + bucketAddress + `/backups/by-hand
mkdir -p /srv/by-hand; cd /srv/by-hand; `
	backUpByHand = "as pg_dump -Fc -Z0 harmed >db.dump; restic -q backup db.dump"
)

// undoneRows returns the number of rows in the larger database. FORGEYARD_UNDO_ROWS lowers it for a trial.
func undoneRows(b *testing.B) int {
	rows, err := strconv.Atoi(cmp.Or(os.Getenv("FORGEYARD_UNDO_ROWS"), fmt.Sprint(rowsInGigabyte)))
	require.NoError(b, err)
	return rows
}

// BenchmarkUndo compares the times for which `forgeyard env undo` refuses writes and pages with the same steps by hand:
// a dump and a backup of the harmed data, the download of the earlier dump, and pg_restore.
func BenchmarkUndo(b *testing.B) {
	s := newOneServer(newBareLab(b, operator, serverPackages))
	s.install()
	s.backUp()
	s.compareUndo(b, "forgeyard env exec db/production -- psql -U postgres ", "runuser -u postgres -- ")
}

// BenchmarkUndoElsewhere is like BenchmarkUndo with a database elsewhere. The steps by hand use the same server.
func BenchmarkUndoElsewhere(b *testing.B) {
	s := newOneServer(newBareLab(b, operator, serverPackages))
	m := s.startManaged(provider)
	s.run(m.psql() + "-c 'CREATE TABLE orders (id int)'")
	s.deployWithoutDatabase(func() { s.run(m.storeURL()) })
	s.addExternalDatabase(m)
	s.compareUndo(b, m.psql(), "env PGHOST="+addressOf(m.host)+" PGUSER=shop PGPASSWORD="+managedPassword+" ")
}

// compareUndo measures both ways. The command psql reaches the application's database, and the prefix asOwner lets
// PostgreSQL's programs reach the server for the steps by hand.
func (s *oneServer) compareUndo(b *testing.B, psql, asOwner string) {
	rows := undoneRows(b)
	b.ReportMetric(0, "ns/op")
	s.measureUndo(b, psql, "100MB", 1, rows/10)
	noWrites, noPages := s.measureUndo(b, psql, "1GB", rows/10+1, rows)

	prelude := byHandPrelude + `as() { ` + asOwner + `"$@"; }; `
	s.root(s.shell, prelude+"restic -q init; as createdb harmed\n"+
		"as psql harmed "+fmt.Sprintf(addEvents, 1, rows)+"\n"+backUpByHand+"; sync")
	began := time.Now()
	s.root(s.shell, prelude+backUpByHand+`; restic -q restore latest --target earlier
as createdb undone; as pg_restore -d undone -1 <earlier/db.dump`)
	byHand := time.Since(began)
	b.ReportMetric(byHand.Seconds(), "s/by-hand-1GB")
	b.ReportMetric(noWrites.Seconds()/byHand.Seconds(), "no-writes-x-by-hand")
	b.ReportMetric(noPages.Seconds()/byHand.Seconds(), "no-pages-x-by-hand")
}

// measureUndo adds rows, ships a migration, and undoes it. It returns for how long writes and pages were refused.
func (s *oneServer) measureUndo(
	b *testing.B, psql, size string, firstRow, lastRow int,
) (noWrites, noPages time.Duration) {
	s.run(psql + fmt.Sprintf(addEvents, firstRow, lastRow) + " -c CHECKPOINT")
	// So large a load is followed by a new base. A database elsewhere has neither that nor the field.
	s.await(`! forgeyard env status db/production -o json | tr -d ' \n' | grep -E '"open"|"log":\{"(safe|spans|prob)'`)
	s.run(`sed -i '/^before:/d' service.yaml; echo 'before: ["true", ` + size + `]' >>service.yaml
forgeyard ship shop/production --keep-image`)
	b.ReportMetric(s.waitForBackup().Seconds(), "s/backup-first-"+size)
	s.root(s.shell, "sync")
	visitors := s.startVisitorsWith(lastRow, orderAndRead)
	for len(visitors.orders()) < 40 {
		visitors.awaitMore()
	}
	atRest, began := visitors.orders(), time.Now()
	result := s.run("forgeyard env undo shop/production --yes -o json 2>/dev/null")
	whole := time.Since(began)
	visitors.awaitMore()
	during := visitors.stop()[len(atRest):]
	require.Equal(b, fmt.Sprintln(lastRow), s.run(psql+"-Atc 'SELECT count(*) FROM events' 2>/dev/null"))

	refused := failed(during)
	shown := slices.DeleteFunc(slices.Clone(refused), func(o order) bool { return !o.readOnly })
	closed := slices.DeleteFunc(slices.Clone(refused), func(o order) bool { return o.readOnly })
	span := func(orders []order) time.Duration { return orders[len(orders)-1].ended.Sub(orders[0].began) }
	noWrites, noPages = span(refused), span(closed)
	b.ReportMetric(noWrites.Seconds(), "s/no-writes-"+size)
	b.ReportMetric(noPages.Seconds(), "s/no-pages-"+size)
	var undone model.UndoPlan
	require.NoError(b, json.Unmarshal([]byte(result), &undone))
	start := undone.Progress.FinishedAt.Sub(undone.Progress.Since) // The last phase starts the application.
	b.ReportMetric((noPages - start).Seconds(), "s/switch-"+size)
	b.ReportMetric(whole.Seconds(), "s/whole-"+size)
	b.ReportMetric(p99Milliseconds(atRest), "ms/p99-at-rest-"+size)
	b.ReportMetric(p99Milliseconds(shown), "ms/p99-preparing-"+size)
	return noWrites, noPages
}

// waitForBackup returns how long the last deployment has waited for the backup before its migration.
func (s *oneServer) waitForBackup() time.Duration {
	var e model.Environment
	require.NoError(s.t, json.Unmarshal([]byte(s.run("forgeyard env status shop/production -o json")), &e))
	phases := e.Live.Phases
	i := slices.IndexFunc(phases, func(p model.PhaseStart) bool { return p.Phase == model.BackUp })
	require.GreaterOrEqual(s.t, i, 0, phases)
	return phases[i+1].At.Sub(phases[i].At)
}

func p99Milliseconds(orders []order) float64 {
	var took []int64
	for _, o := range orders {
		took = append(took, o.ended.Sub(o.began).Milliseconds())
	}
	slices.Sort(took)
	return float64(took[len(took)*99/100])
}
