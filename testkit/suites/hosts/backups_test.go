// This file follows the guide "Backups": an application and its PostgreSQL, in containers, come back on
// another host.

//go:build hosts

package hosts

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// packApplication is a script that writes the file system of a test container image to standard output. It must run on Debian
// with PostgreSQL installed. The image holds PostgreSQL, which starts as in the official image, and a small shop application.
// For each purchase, the shop stores a database row and a file of the same name. It lists a purchase only if both exist.
const packApplication = `tree=$(mktemp -d -p /tmp); trap 'rm -r $tree' EXIT; chmod 755 $tree; cd $tree; pg=/usr/lib/postgresql/17
programs="$(echo $pg/bin/{postgres,initdb,psql,pg_dump,pg_restore} $pg/lib/{plpgsql,dict_snowball}.so) /bin/busybox /usr/bin/setpriv"
cp --parents -L $programs $(ldd $programs | grep -o '\s/[^ ]*' | sort -u) /usr/share/zoneinfo/UTC .
cp --parents -rL /usr/share/postgresql/17 .; rm -rf usr/share/postgresql/17/{man,extension/[a-oq-z]*}
for name in $(busybox --list | grep -vx busybox); do ln -s busybox bin/$name; done
ln -s $pg/bin/{initdb,psql,pg_dump,pg_restore} bin
cat >bin/postgres <<'E'
#!/bin/sh
# This stands for the official image's entry point, which gets the args of service.yaml.
[ $(id -u) != 0 ] || exec sh -e /database "$@"
exec /usr/lib/postgresql/17/bin/postgres "$@"
E
chmod 755 bin/postgres
mkdir -p usr/lib/locale; localedef -i en_US -f UTF-8 usr/lib/locale/en_US.utf8
install -d -m 1777 tmp; install -d -o 999 -g 999 var/lib/postgresql{,/data} var/run/postgresql; install -d -o 33 -g 33 www/uploads; install -d etc www/cgi-bin
printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\nwww:x:33:33::/:/bin/sh\n' >etc/passwd
cat >database <<'E'
[ $(id -u) != 0 ] || exec /usr/bin/setpriv --reuid 999 --regid 999 --clear-groups sh -e /database "$@"
export PGDATA=/var/lib/postgresql/data LANG=en_US.utf8
if [ ! -e $PGDATA/PG_VERSION ]; then
	echo "$POSTGRES_PASSWORD" >/tmp/password; initdb --no-sync --pwfile /tmp/password $POSTGRES_INITDB_ARGS
	echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
fi
exec postgres -h 0.0.0.0 "$@"
E
cat >www/cgi-bin/order <<'E'
#!/bin/sh -e
umask 027; echo "upload $QUERY_STRING" >/www/uploads/$QUERY_STRING
psql -q "$DATABASE_URL" -c "INSERT INTO orders VALUES ($QUERY_STRING)"
printf 'Content-Type: text/plain\n\nstored\n'
E
cat >www/cgi-bin/orders <<'E'
#!/bin/sh -e
printf 'Content-Type: text/plain\n\n'
for n in $(psql "$DATABASE_URL" -Atc 'SELECT id FROM orders'); do if grep -qsx "upload $n" /www/uploads/$n; then echo $n; fi; done
E
chmod 755 www/cgi-bin/*; tar -c .`

const (
	spareHost       = 32
	applicationFile = "image: image\nrun: exec httpd -f -u 33:33 -p $PORT -h /www\nvolumes: {uploads: /www/uploads}\nsecrets: [DATABASE_URL]\ndrain: 2s\n"
	// placeOrders is a script that keeps placing shop orders until the file "stop" exists, and lists the acknowledged ones in the file "placed".
	placeOrders = `rm -f stop; for n in $(seq 5000); do
  [ ! -e stop ] || break; if curl -sf -m 5 10.0.0.31:8080/cgi-bin/order?$n | grep -q stored; then echo $n >>placed; fi; sleep .1
done`
	listData = `forgeyard env exec db/production -- psql -U postgres -Atc 'SELECT id FROM orders' >rows
forgeyard env exec shop/production -- sh -c 'cd /www/uploads; for n in *; do echo $(stat -c "%u:%g %a" $n) $(cat $n); done' >uploads`
)

func TestLostHostComesBackByTheGuide(t *testing.T) {
	l := newLab(t, podmanPackages, "restic")
	l.boot(11, web, spareHost)
	l.pack(debian(t, serverPackages), packApplication, "tree.tar")
	l.root(spareHost, labPodman)
	l.root(web, labPodman+`
podman import -q -c 'ENV PATH=/bin' -c 'STOPSIGNAL SIGINT' -c 'CMD ["sh", "-e", "/database"]' /srv/share/tree.tar localhost/all
podman save -q -o /srv/share/image localhost/all; chmod 644 /srv/share/image; podman rmi localhost/all`)
	inLab := strings.NewReplacer(
		"https://s3.example.org", l.startBucket(), "host-1", "10.0.0.31", "postgres:17-trixie", "image", "--file service.yaml", "--file service.yaml --file image",
		` * * * *"`, distantHour()+`"`,
	)
	guide := func(page, heading, language string) string { return inLab.Replace(l.manual(page, heading, language)) }
	write := func(name, text string) { l.run("cat >" + name + " <<'E'\n" + text + "E") }
	l.run(`forgeyard init --host 10.0.0.11 --deploy-host 10.0.0.31,10.0.0.32 --cas file:///mnt/shared/forgeyard \
    --postgres postgres://admin:PASSWORD@db.example.org/postgres
forgeyard fleet apply; cp /srv/share/image .; printf for-the-shop >password.txt`)
	write("backup.env", "RESTIC_PASSWORD=only-for-restic\nAWS_ACCESS_KEY_ID=key-of-the-lab\nAWS_SECRET_ACCESS_KEY=only-for-the-bucket\n")

	t.Log("the database, by its guide")
	page, err := os.ReadFile("../../../docs/database.md")
	require.NoError(t, err)
	_, settings, _ := strings.Cut(string(page), "# database.yaml\n")
	settings, _, _ = strings.Cut(settings, "```")
	write("database.yaml", inLab.Replace(settings))
	write("service.yaml", guide("database", "Start PostgreSQL", "yaml"))
	l.run(guide("database", "Start PostgreSQL", "sh") + guide("database", "Connect to it", "sh"))

	t.Log("the application, and its staging on the spare host, which therefore hands out other user ids")
	write("service.yaml", applicationFile)
	write("production.yaml", guide("backups", "Set up", "yaml"))
	write("staging.yaml", "name: shop/staging\ncopy_of: shop/production\nhosts: [staging]\nlisten: \":8081\"\n"+
		"access: {addresses: [10.0.0.0/8, 127.0.0.1]}\n")
	l.run(`forgeyard host label 10.0.0.31 env=production; forgeyard host label 10.0.0.32 staging
forgeyard env set production.yaml; forgeyard env set staging.yaml; forgeyard release create shop 1 --file service.yaml --file image
echo postgres://postgres:for-the-shop@db:5432/postgres | forgeyard secret set DATABASE_URL --env shop/production
echo staging-has-no-database | forgeyard secret set DATABASE_URL --env shop/staging
forgeyard env deploy shop/production 1 --wait; forgeyard env deploy shop/staging 1 --wait`)
	l.run("(" + placeOrders + ") >/dev/null 2>&1 &")
	l.await("test $(wc -l <placed) -ge 10")
	l.run(guide("backups", "Set up", "sh"))
	l.run(guide("backups", "Drill", "sh") + guide("backups", "Restore a copy", "sh") + "curl -sf 10.0.0.32:8081/uploads/$(head -1 placed)")
	saved := strings.Fields(l.run("cat placed"))
	l.run(fmt.Sprintf("forgeyard env backup db/production; forgeyard env backup shop/production; test $(wc -l <placed) -gt %d; touch stop", len(saved)))

	t.Log("the host is destroyed")
	l.powerOff(web)
	l.await("forgeyard host list | grep 10.0.0.31 | grep absent")
	recovery := guide("lost-machine", "Restore on another host", "sh")
	require.LessOrEqual(t, strings.Count(recovery, "\n"), 4)
	l.run(recovery + listData)
	rows, uploads := strings.Fields(l.run("cat rows")), l.run("cat uploads")
	require.Subset(t, rows, saved)
	for _, n := range saved {
		require.Contains(t, uploads, "33:33 640 upload "+n+"\n")
	}
	require.Contains(t, l.run("curl -sSf 10.0.0.32:8080/cgi-bin/order?9999; forgeyard env status db/production"), "stored")

	t.Log("the old host boots again, and stops serving")
	l.boot(web)
	l.await("forgeyard cluster doctor | grep FY-SVC-055")
	l.root(web, `for _ in $(seq 120); do [ $(journalctl -b -u forgeyard-keeper | grep -c "has revoked this host's certificate") = 2 ] && break; sleep .5; done
for _ in $(seq 120); do [ -z "$(podman ps -q)" ] && exit; sleep .5; done
podman ps; ps -e -H -o pid,stat,etimes,args; journalctl -b -o short-precise -u "forgeyard-*"; exit 1`)
	require.Regexp(t, "503|onnect", l.refuses("curl -sSf -m 5 10.0.0.31:8080/uploads/"+saved[0], "curl"), "the port opens only if the service has answered")
	require.Contains(t, l.root(web, "ls /var/lib/forgeyard-host/environments/shop/production/volumes/uploads"), saved[0]+"\n")

	t.Log("a restore in place, and a move to a third host")
	l.run(guide("backups", "Restore", "sh"))
	l.boot(33)
	l.root(33, labPodman)
	l.run("forgeyard fleet add deploy-host 10.0.0.33\n" + guide("backups", "Move", "sh"))
	l.await("curl -sSf 10.0.0.32:8080/cgi-bin/order?10000 | grep stored")
	l.run(listData + "; grep -x 9999 rows; grep -x 10000 rows")
}

// distantHour returns the hour, day, month and weekday fields of a daily cron schedule that is due in 12 hours. Tests
// substitute them into the manual's hourly schedules, so that no scheduled backup interferes with a requested one.
func distantHour() string {
	return fmt.Sprintf(" %d * * *", time.Now().UTC().Add(12*time.Hour).Hour())
}
