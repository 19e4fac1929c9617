// This file measures for how long the undo of a migration closes a site with 100 MB and with 1 GB of data.

//go:build hosts

package hosts

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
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

// BenchmarkUndo compares the time for which `forgeyard env undo` keeps visitors out with the same steps by hand: a dump and a backup of the
// harmed data, the download of the earlier dump, and pg_restore.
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
	closed := s.measureUndo(b, psql, "1GB", rows/10+1, rows)

	prelude := byHandPrelude + `as() { ` + asOwner + `"$@"; }; `
	s.root(s.shell, prelude+"restic -q init; as createdb harmed\n"+
		"as psql harmed "+fmt.Sprintf(addEvents, 1, rows)+"\n"+backUpByHand+"; sync")
	began := time.Now()
	s.root(s.shell, prelude+backUpByHand+`; restic -q restore latest --target earlier
as createdb undone; as pg_restore -d undone -1 <earlier/db.dump`)
	byHand := time.Since(began)
	b.ReportMetric(byHand.Seconds(), "s/by-hand-1GB")
	b.ReportMetric(closed.Seconds()/byHand.Seconds(), "x-by-hand")
}

// measureUndo adds rows, ships a migration, and undoes it. It returns for how long the site was closed.
func (s *oneServer) measureUndo(b *testing.B, psql, size string, firstRow, lastRow int) time.Duration {
	s.run(psql + fmt.Sprintf(addEvents, firstRow, lastRow) + " -c CHECKPOINT" + `
sed -i '/^before:/d' service.yaml; echo 'before: ["true", ` + size + `]' >>service.yaml
forgeyard ship shop/production --keep-image`)
	s.root(s.shell, "sync")
	visitors := s.startVisitors(lastRow)
	for len(visitors.orders()) < 40 {
		visitors.awaitMore()
	}
	atRest, began := visitors.orders(), time.Now()
	s.run("forgeyard env undo shop/production --yes")
	whole := time.Since(began)
	visitors.awaitMore()
	during := visitors.stop()[len(atRest):]
	require.Equal(b, fmt.Sprintln(lastRow), s.run(psql+"-Atc 'SELECT count(*) FROM events' 2>/dev/null"))

	refused := failed(during)
	closed := refused[len(refused)-1].ended.Sub(refused[0].began)
	b.ReportMetric(closed.Seconds(), "s/closed-"+size)
	b.ReportMetric(refused[0].began.Sub(began).Seconds(), "s/preparing-"+size)
	b.ReportMetric(whole.Seconds(), "s/whole-"+size)
	b.ReportMetric(p99Milliseconds(atRest), "ms/p99-at-rest-"+size)
	b.ReportMetric(p99Milliseconds(during[:slices.Index(during, refused[0])]), "ms/p99-preparing-"+size)
	return closed
}

func p99Milliseconds(orders []order) float64 {
	var took []int64
	for _, o := range orders {
		took = append(took, o.ended.Sub(o.began).Milliseconds())
	}
	slices.Sort(took)
	return float64(took[len(took)*99/100])
}
