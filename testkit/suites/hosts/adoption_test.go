// This file upgrades and adopts a fleet that an earlier release has grown by its own guide.

//go:build hosts

package hosts

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// withRecipeCommit is the last release whose guide installs Patroni with the recipe.
const withRecipeCommit = "922bbf82"

func TestFleetThatGrewWithTheRecipeIsAdopted(t *testing.T) {
	t.Parallel()
	m := newThreeMachines(newBareLab(t, 11, patroniPackages))
	m.useNode()
	m.growWithRecipe()
	m.root(12, patronictl+"edit-config -q --force -p work_mem=7MB")
	m.run("echo 'log: {level: WARNING}' >>patroni/machine/patroni.yml; patroni/install.sh update")

	m.copy(scenario.Binary(t), "/home/installer/new/forgeyard")
	m.run(`new/forgeyard fleet upgrade --yes new/forgeyard; new/forgeyard cluster activate --yes; new/forgeyard fleet apply
sudo ln -sf /opt/forgeyard/current /usr/local/bin/forgeyard`)
	m.await("forgeyard cluster doctor | tr -s ' \n' ' ' | grep -F 'forgeyard fleet adopt patroni backup.env'")

	t.Log("the adoption restarts nothing, and keeps what the team has changed")
	m.visitors = m.startVisitors(1000)
	started := m.asAdmin("SELECT pg_postmaster_start_time()")
	before := m.run(started)
	// The lab has no registry, so the image comes from a file.
	m.run(`forgeyard recipe postgres --external database/production --app shop/production --dir scratch \
  --backups s3:https://s3.example.org/unused >/dev/null
mkdir -p patroni/database; cp /srv/share/postgres.tar patroni/database
sed 's/^image: postgres:.*/image: postgres.tar/' scratch/service.yaml >patroni/database/service.yaml; rm -r scratch`)
	m.run(m.manual("reference/three-machines", "A Patroni from the recipe", "sh"))
	require.Equal(t, before, m.run(started))
	require.Empty(t, failed(m.visitors.awaitMore()))
	require.Regexp(t, `(?s)work_mem: 7MB.*level: WARNING`, m.run("cat fleet/postgres/patroni.yaml"))
	m.root(13, "grep WARNING /etc/patroni/config.yml")
	require.NotContains(t, m.run("forgeyard fleet plan"), "Patroni")
	m.run("forgeyard env exec dumps/production -- restic snapshots --path /stdin | grep '^[1-9].* snapshots'")

	t.Log("a migration is undone")
	saved := acknowledged(m.visitors.awaitMore())
	m.root(outside, m.build("harmful")+
		"cd /srv/share; rm shop.tar; podman save -q -o shop.tar localhost/shop:ci; chmod 644 shop.tar")
	m.run("cp /srv/share/shop.tar .; forgeyard ship shop/production --settings production.yaml")
	m.query("DELETE FROM orders")
	m.run("forgeyard env undo shop/production --yes")
	m.requireServing("first", allMachines...)
	m.visitors.stop()
	require.Subset(t, strings.Fields(m.query("SELECT id FROM orders")), saved)
}

// growWithRecipe follows the guides of that release for one server and for three machines, with its binary.
func (m *threeMachines) growWithRecipe() {
	docs := m.t.TempDir()
	export := exec.Command("sh", "-c", `git archive "$0" docs README.md | tar -x -C "$1"`, withRecipeCommit, docs)
	export.Dir = "../../.."
	out, err := export.CombinedOutput()
	require.NoError(m.t, err, "%s", out)
	m.docs = docs + "/docs"
	defer func() { m.docs = "" }()
	m.copy(released.BinaryOf(m.t, withRecipeCommit), "/usr/local/bin/forgeyard")
	readme := commandsOf(m.inLab.Replace(m.readmeCommands()))
	m.run("cp /srv/share/first.tar shop.tar\n" + readme[1] + readme[2])
	m.addDatabaseAndAlarms()
	m.run(m.guide("Back up"))

	m.rentMachine(12, patroniPackages)
	m.rentMachine(13, patroniPackages)
	for _, host := range allMachines {
		m.root(host, neighbours.Firewall(m.manual("availability", "Open the ports", "sh")))
	}
	install := m.inLab.Replace(m.manual("patroni", "Install Patroni", "sh"))
	m.run(install)
	m.variables = strings.Join(regexp.MustCompile(`(?m)^(\w+=|\. ).*\n`).FindAllString(install, -1), "")
	settings := m.manual("availability", "Move the application's data", "yaml")
	m.run("cat >production.yaml <<'E'\n" + strings.Replace(settings, "{absent: 1,", "{absent: 1, watch: 2s,", 1) + "E")
	follow := func(heading string) { m.run(m.variables + m.inLab.Replace(m.manual("availability", heading, "sh"))) }
	follow("The application's database")
	follow("Rehearse")
	m.run(m.variables + m.blockAfter("availability", "and then empty it", "sh"))
	for _, heading := range []string{"Switch", "Move the fleet", "Add two machines"} {
		follow(heading)
	}
	m.run(m.variables + m.inLab.Replace(m.manual("patroni", "Hourly dumps", "sh")))
	m.run(`sed -i 's|backup_first: none|backup_first: ["dumps/production:dump"]|' production.yaml
forgeyard env set production.yaml; forgeyard env delete db/production --yes`)
	m.awaitFor(4*time.Minute, "forgeyard cluster doctor")
}
