// This file measures for how long the undo of a migration closes a site with 1 GB of data.

//go:build hosts

package hosts

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	gigabyteOfRows = `-c 'CREATE TABLE events (id bigint PRIMARY KEY, body text)' \
    -c "INSERT INTO events SELECT n, repeat(md5(n::text), 6) || md5(random()::text) || md5(random()::text) FROM generate_series(1, 3200000) n"`

	// The steps by hand use the server's own PostgreSQL, and a repository that already has a dump, as the environment's has.
	byHandPrelude = `set -a; . ~installer/backup.env; set +a; export RESTIC_REPOSITORY=s3:http://` + bucketAddress + `/backups/by-hand
mkdir -p /srv/by-hand; cd /srv/by-hand; `
	backUpByHand = "runuser -u postgres -- pg_dump -Fc -Z0 harmed >db.dump; restic -q backup db.dump"
)

// BenchmarkUndo compares the time for which `forgeyard env undo` keeps visitors out with the same steps by hand: a dump and a backup of the
// harmed data, the download of the earlier dump, and pg_restore.
func BenchmarkUndo(b *testing.B) {
	s := newOneServer(newBareLab(b, operator, serverPackages))
	s.install()
	s.backUp()
	s.run("forgeyard env exec db/production -- psql -U postgres " + gigabyteOfRows + `
echo 'before: ["true"]' >>service.yaml; forgeyard ship shop/production --keep-image`)
	s.root(s.shell, byHandPrelude+"restic -q init; runuser -u postgres -- createdb harmed; runuser -u postgres -- psql harmed "+gigabyteOfRows+"\n"+backUpByHand)
	timed := func(script string) time.Duration {
		s.root(s.shell, "sync")
		began := time.Now()
		s.root(s.shell, byHandPrelude+script)
		return time.Since(began)
	}
	download := timed("restic -q restore latest --target earlier")
	byHand := download + timed(backUpByHand+"; runuser -u postgres -- createdb undone; runuser -u postgres -- pg_restore -d undone -1 <earlier/db.dump")

	s.root(s.shell, "sync")
	visitors := s.startVisitors(1000)
	s.run("forgeyard env undo shop/production --yes")
	visitors.awaitMore()
	refused := failed(visitors.stop())
	require.Equal(b, "3200000\n", s.run("forgeyard env exec db/production -- psql -U postgres -Atc 'SELECT count(*) FROM events' 2>/dev/null"))

	closed := refused[len(refused)-1].ended.Sub(refused[0].began)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(closed.Seconds(), "s/closed")
	b.ReportMetric(byHand.Seconds(), "s/by-hand")
	b.ReportMetric(download.Seconds(), "s/download-by-hand")
	b.ReportMetric(closed.Seconds()/byHand.Seconds(), "x-by-hand")
}
