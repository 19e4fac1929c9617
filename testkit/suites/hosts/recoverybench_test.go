// This file measures the recovery of a lost server, and a planned move, with 1 GB of data.

//go:build hosts

package hosts

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// fillGigabyte stores 750 MB of rows with an index, and 250 uploads of 1 MB.
	fillGigabyte = `forgeyard env exec db/production -- psql -U postgres -c 'CREATE TABLE events (id bigint PRIMARY KEY, body text)' \
    -c "INSERT INTO events SELECT n, repeat(md5(n::text), 6) || md5(random()::text) || md5(random()::text) FROM generate_series(1, 2400000) n" \
    -c "SELECT pg_size_pretty(pg_database_size('postgres'))"
forgeyard env exec shop/production -- sh -c 'for n in $(seq 250); do head -c 1000000 /dev/urandom >/www/uploads/file-$n; done'
forgeyard env backup db/production; forgeyard env backup shop/production; forgeyard fleet backup`

	// restoreByHand is a script that restores the backups with restic and pg_restore, without Forgeyard.
	// It loads the dump into a PostgreSQL that already runs on the server.
	restoreByHand = `set -a; . ~installer/backup.env; set +a; mkdir -m 755 /srv/by-hand; cd /srv/by-hand
for name in db shop; do restic -q -r s3:http://` + bucketAddress + `/backups/$name restore latest --target $name --host $name/production --tag forgeyard; done
runuser -u postgres -- createdb by_hand
runuser -u postgres -- pg_restore -d by_hand --single-transaction <db/volumes/dumps/db.dump`
)

// BenchmarkRecovery compares `forgeyard fleet restore --data` with running restic and pg_restore
// directly on the same server. The time that the command spends on installation is excluded.
func BenchmarkRecovery(b *testing.B) {
	s := newOneServer(newBareLab(b, operator, serverPackages))
	s.install()
	s.backUp()
	s.run(fillGigabyte)
	s.powerOff(s.shell)
	recovery := commandsOf(s.guide("When the server is lost"))
	prepare := func(host int) {
		s.lab = s.at(host)
		s.boot(host)
		s.bringPackage()
		s.prepare()
		s.run("tar -xf " + savedFiles + "\n" + recovery[0])
	}
	const count = "forgeyard env exec db/production -- psql -U postgres -Atc 'SELECT count(*) FROM events' 2>/dev/null"

	prepare(3)
	s.pointDNS(s.name, s.shell, outside)
	data, err := time.ParseDuration(regexp.MustCompile(`running again after (\S+)`).FindStringSubmatch(s.run(recovery[1]))[1])
	require.NoError(b, err)
	require.Equal(b, "2400000\n", s.run(count))
	s.await("forgeyard fleet backup")
	s.root(s.shell, "sync")
	began := time.Now()
	s.root(s.shell, restoreByHand)
	byHand := time.Since(began)

	old := s.lab
	prepare(4)
	s.pointDNS(s.name, old.shell, s.shell, outside)
	s.lab = old
	visitors := s.startVisitors(1000)
	old.run(strings.TrimSpace(s.manual("first-month", "On the old server", "sh")) + " --yes")
	s.at(4).run(recovery[1])
	visitors.sendTo(4)
	visitors.awaitMore()
	closed := failed(visitors.stop())
	require.Equal(b, "2400000\n", s.at(4).run(count))

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(data.Seconds(), "s/restore-data")
	b.ReportMetric(byHand.Seconds(), "s/by-hand")
	b.ReportMetric(data.Seconds()/byHand.Seconds(), "x-by-hand")
	b.ReportMetric(closed[len(closed)-1].ended.Sub(closed[0].began).Seconds(), "s/move-closed")
}
