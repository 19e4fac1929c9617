// This file makes previews and a staging copy of a database in Patroni, and looks at the console of that fleet.

//go:build hosts

package hosts

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestCopiesOfADatabaseInPatroni(t *testing.T) {
	t.Parallel()
	m := &loggedFleet{threeMachines: newThreeMachines(newBareLab(t, 11, patroniPackages))}
	m.installServer()
	m.grow()
	m.handOver()
	m.await(logIsCurrent)
	for _, host := range allMachines { // The lab's cgroups may have no controllers, so crun does not get the limits.
		m.root(host, `mv /usr/bin/crun /usr/bin/crun.real; install /dev/stdin /usr/bin/crun <<'E'
#!/bin/sh
for word; do [ ! -f "$word/config.json" ] || sed -i -E 's/"(memory|cpu)":[{]/"no-\1":{/g' "$word/config.json"; done
exec /usr/bin/crun.real "$@"
E`)
	}
	const personal = "marked-address@example.org"
	m.query("CREATE TABLE customers AS SELECT '" + personal + "' mail")
	m.run(`forgeyard env backup db/production
echo "UPDATE customers SET mail = 'clean'" >scrub.sql
echo 'previews: {domain: "{name}.preview.localhost", data: production, scrub: scrub.sql}' >>production.yaml
forgeyard env set production.yaml --keep-protections
printf 'SITE_PASSWORD=visitors\nMAIL_KEY=for-tests\n' | forgeyard secret import - --env shop/previews`)
	for _, name := range []string{"pr-1", "pr-2"} {
		assert.Contains(t, m.run("forgeyard ship shop/"+name+" --preview"), "https://"+name+".preview.localhost")
		assert.Equal(t, "clean\n",
			m.run("forgeyard env exec db/shop-"+name+" -- psql -U postgres -Atc 'TABLE customers' 2>/dev/null"))
	}
	const copies = " /var/lib/forgeyard-host/environments/*/*pr-*"
	for _, host := range allMachines {
		m.await(fmt.Sprintf("curl -ksSf -u x:visitors --connect-to ::%s:443 https://pr-2.preview.localhost/up",
			addressOf(host)))
		m.root(host, "! grep -rlsF "+personal+copies)
	}
	m.run("forgeyard env delete shop/pr-1 --yes; forgeyard env delete shop/pr-2 --yes")
	for _, host := range allMachines {
		m.root(host, "for _ in $(seq 30); do [ -n \"$(find"+copies+" -name PG_VERSION)\" ] || exit 0; "+
			"sleep 1; done; false")
	}

	m.run("forgeyard recipe staging shop/staging --from production.yaml\n" +
		"echo MAIL_KEY=for-tests >staging/secrets/shop-staging.env; staging/refill.sh")
	assert.Equal(t, personal+"\n", m.run(inStaging+"'TABLE customers' 2>/dev/null"))
	page := strings.Join(strings.Fields(m.browse("data-patroni", "environments/shop/production?tab=data")), " ")
	require.Regexp(t, `db/production.*safe up to.*any moment from.*env changes db/production.*`+
		`env restore db/staging --at \S+Z --from db/production.*discards every later write`, page)
	m.run("staging/remove.sh")
}
