// This file tests the plans for Patroni's members, settings and files.

package patroni

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

func described(t *testing.T, count int) setup.Patroni {
	p := setup.NewPatroni(t.TempDir(), "shop", netip.Prefix{})
	machines := map[string]netip.Addr{}
	for i := 1; i <= count; i++ {
		machines[fmt.Sprint("m", i)] = netip.MustParseAddr(fmt.Sprint("10.0.0.", i))
	}
	require.NoError(t, p.SetMachines(machines))
	return p
}

// factsOf returns three machines with current files. Each word of has lists what one of them has and runs.
func factsOf(t *testing.T, has ...string) facts {
	f := facts{Patroni: described(t, len(has))}
	for i, words := range has {
		n := node{Host: fmt.Sprint("m", i+1), Address: fmt.Sprint("10.0.0.", i+1), Stamp: setup.Digest(nil)}
		n.Has = strings.Fields(words + " haproxy forgeyard-haproxy")
		n.Runs = n.Has
		f.Nodes = append(f.Nodes, n)
	}
	return f
}

func viewOf(addresses ...string) View {
	v := View{Through: "m1", servers: []server{{Member: addresses[0], Role: "Leader", State: "running"}}}
	for _, address := range addresses {
		v.members = append(v.members, member{PeerURLs: []string{peerURL(address)}})
	}
	return v
}

func namesOf(p plan) (names []string) {
	for _, s := range p.Steps {
		names = append(names, strings.TrimSpace(fmt.Sprint(s.Name, " ", s.Node.Address)))
	}
	return names
}

const whole = "etcd postgresql patroni"

func TestSurvivorOfALostClusterIsNeverOverwritten(t *testing.T) {
	_, err := planMembers(factsOf(t, "", whole, ""), true)
	require.ErrorContains(t, err, "m2 has the files of PostgreSQL")
	_, err = planMembers(factsOf(t, whole), true)
	require.ErrorContains(t, err, "m1 has the files of PostgreSQL", "its etcd would wait for the lost two forever")
	_, err = planMembers(factsOf(t, "", "", ""), false)
	require.ErrorContains(t, err, "no quorum")
}

func TestOneMachineGetsItsPartnersOneAtATime(t *testing.T) {
	f := factsOf(t, whole, "", "")
	f.View = viewOf("10.0.0.1")
	p, err := planMembers(f, false)
	require.NoError(t, err)
	require.Equal(t, []string{
		"admit-to-etcd 10.0.0.2", "join-etcd 10.0.0.2", "promote-in-etcd 10.0.0.2",
		"admit-to-etcd 10.0.0.3", "join-etcd 10.0.0.3", "promote-in-etcd 10.0.0.3",
		"start-patroni 10.0.0.2", "start-patroni 10.0.0.3", "await-standbys", "share-settings",
	}, namesOf(p))
	require.Equal(t, []string{"10.0.0.1", "10.0.0.2"}, p.Steps[1].Members)
}

func TestRunningServerIsNotExpelled(t *testing.T) {
	f := factsOf(t, whole, whole, "")
	f.View = viewOf("10.0.0.9", "10.0.0.1", "10.0.0.2")
	_, err := planMembers(f, false)
	require.ErrorContains(t, err, "10.0.0.9 would leave the cluster")
}

func TestUpdateChangesNoMember(t *testing.T) {
	f := factsOf(t, whole, "", whole)
	f.View = viewOf("10.0.0.1", "10.0.0.2", "10.0.0.9")
	f.View.shared = firstSettings(f.Patroni)
	f.Nodes[0].Stamp, f.Nodes[1].Stamp, f.Nodes[2].Unreachable = "old", "old", "no route"
	p, err := planUpdate(f)
	require.NoError(t, err)
	require.Equal(t, []string{"configure-patroni 10.0.0.1"}, namesOf(p))
	require.Contains(t, p.Notes[0], "forgeyard fleet grow m2")
	require.Contains(t, p.Notes[1], "no route")
}

func TestUpdateBringsANewDefaultToAnExistingCluster(t *testing.T) {
	f := factsOf(t, whole, whole, whole)
	f.View = viewOf(f.Patroni.Addresses()...)
	f.View.shared = firstSettings(f.Patroni)
	delete(f.View.shared.PostgreSQL.Parameters, "tcp_user_timeout")
	p, err := planUpdate(f)
	require.NoError(t, err)
	require.Equal(t, []string{"share-settings"}, namesOf(p))
}

// withExtra returns the facts of a healthy cluster whose folder has these extra settings.
func withExtra(t *testing.T, extra string) facts {
	f := factsOf(t, whole, whole, whole)
	f.View = viewOf(f.Patroni.Addresses()...)
	f.View.shared = firstSettings(f.Patroni)
	node, err := parseMapping([]byte(extra))
	require.NoError(t, err)
	f.Patroni.Extra = *node
	return f
}

func TestTimersReachNewAndExistingClusters(t *testing.T) {
	const usual = "20 5 5 15 0"
	values := func(t timers) string {
		return fmt.Sprintf("%s %s %s %s %s", t.TTL, t.LoopWait, t.RetryTimeout, t.StartTimeout, t.StopTimeout)
	}
	require.Equal(t, usual, values(firstSettings(described(t, 3)).timers))
	require.Equal(t, "40 5 5 15 0", values(firstSettings(withExtra(t, "ttl: 40").Patroni).timers))
	for name, c := range map[string]struct{ extra, have, want string }{
		"a cluster without timers": {"{}", "{}", usual},
		"the folder's":             {"{ttl: '30', retry_timeout: 10}", "{ttl: 20, retry_timeout: 5}", "30 5 10 15 0"},
		"deleted from the folder":  {"{}", "{ttl: 60, forgeyard_timers: ttl}", usual},
		"set with patronictl":      {"{}", "{loop_wait: 10, retry_timeout: 10}", "30 10 10 15 0"},
	} {
		f := withExtra(t, c.extra)
		f.View.shared.timers = timers{}
		require.NoError(t, yaml.Unmarshal([]byte(c.have), &f.View.shared))
		p, err := planUpdate(f)
		require.NoError(t, err, name)
		require.Equal(t, []string{"share-settings"}, namesOf(p), name)
		change, _ := changeOfTimers(f.Patroni, f.View.shared)
		require.Equal(t, c.want, values(change.timers), name)
		_, again := changeOfTimers(f.Patroni, change)
		require.False(t, again, name)
	}
}

func TestExtraSettingThatCannotTakeEffectIsRefused(t *testing.T) {
	for extra, named := range map[string]string{
		"ttl: 10": "at least 20", "ttl: 20s": "whole number", "retry_timeout: 10": "ttl must be at least 25",
		"synchronous_mode: off": "synchronous_mode", "bootstrap: {dcs: {ttl: 30}}": "ttl",
	} {
		_, err := planUpdate(withExtra(t, extra))
		require.ErrorIs(t, err, ErrCluster)
		require.ErrorContains(t, err, named)
	}
}

func TestSharedSettingsFollowTheFolder(t *testing.T) {
	var have shared
	require.NoError(t, yaml.Unmarshal([]byte(`
forgeyard_settings: max_connections work_mem
postgresql:
  parameters: {max_connections: 300, work_mem: 8MB, jit: false, tcp_keepalives_idle: 20,
    client_connection_check_interval: 2s, max_slot_wal_keep_size: 5GB}
slots: {10_0_0_1: {type: physical}, 10_0_0_9: {type: physical}, analytics: {type: logical}}
synchronous_mode: "off"`), &have))
	requireChange := func(want string) func(shared, bool) {
		return func(change shared, needed bool) {
			text, err := json.Marshal(change)
			require.NoError(t, err)
			require.True(t, needed)
			require.JSONEq(t, want, string(text))
		}
	}
	p := described(t, 3)
	p.Settings = map[string]string{"shared_buffers": "1GB"}
	requireChange(`{"forgeyard_settings": "shared_buffers", "postgresql": {"parameters":
		{"max_connections": "200", "work_mem": null, "shared_buffers": "1GB",
		"tcp_keepalives_interval": "5s", "tcp_keepalives_count": "4", "tcp_user_timeout": "30s"}}}`,
	)(changeOfParameters(p, have))
	requireChange(`{"synchronous_mode": "quorum", "synchronous_mode_strict": true, "slots":
		{"10_0_0_2": {"type": "physical"}, "10_0_0_3": {"type": "physical"}, "10_0_0_9": null,
		"forgeyard_log": {"type": "physical"}}}`,
	)(changeOfMembers(p, have))

	_, needed := changeOfParameters(p, firstSettings(p))
	require.False(t, needed)
	require.Equal(t, "off", firstSettings(described(t, 1)).Mode, "without a standby every commit would wait")
}

func TestAdoptionKeepsTheEditsOfAMachine(t *testing.T) {
	p := described(t, 3)
	secrets, err := p.Secrets()
	require.NoError(t, err)
	second, err := pageOf(p, secrets, "m2")
	require.NoError(t, err)
	file := second.render("config.yml")
	extra, err := editsIn(file, p, secrets, "m2")
	require.NoError(t, err)
	require.Empty(t, extra.Content)

	edits := "    - hostssl all reports 10.0.0.20/32 scram-sha-256\n  connect_address: 10.0.0.2:5440\n"
	extra, err = editsIn(append(file, edits...), p, secrets, "m2")
	require.NoError(t, err)
	third, err := pageOf(p, secrets, "m3")
	require.NoError(t, err)
	merged, err := third.configuration(*extra)
	require.NoError(t, err)
	for _, want := range []string{"reports 10.0.0.20/32", `connect_address: "10.0.0.3:5440"`, "local all postgres"} {
		require.Equal(t, 1, strings.Count(string(merged), want), "%s", merged)
	}

	_, err = editsIn(bytes.Replace(file, []byte(secrets.Superuser), []byte("changed"), 1), p, secrets, "m2")
	require.ErrorContains(t, err, "passwords")
}

func TestHostThatIsNoMemberGetsNoSecret(t *testing.T) {
	p := described(t, 3)
	secrets, err := p.Secrets()
	require.NoError(t, err)
	files, err := archiveFor(p, "fourth")
	require.NoError(t, err)
	require.Contains(t, string(files), " 10.0.0.3:5440 ssl")
	require.NotContains(t, string(files), "PRIVATE KEY")
	require.NotContains(t, string(files), secrets.Superuser)
}

func TestOnlyMembersMayReplicate(t *testing.T) {
	p := described(t, 3)
	p.Network = netip.MustParsePrefix("10.0.0.0/24")
	files, err := archiveFor(p, "m1")
	require.NoError(t, err)
	require.Equal(t, 3, strings.Count(string(files), "hostssl replication replicator 10.0.0."))
	require.NotContains(t, string(files), "all,replication")
}

// HAProxy 3.0 leaves a client hanging if it drops the client's server during a handshake.
func TestHAProxyDropsOnlyServersWithoutAHandshake(t *testing.T) {
	config := string(page{Addresses: described(t, 3).Addresses()}.render("haproxy.cfg"))
	sections := strings.Split(config, "\nlisten ")
	require.Len(t, sections, 5)
	require.Contains(t, sections[1], "shutdown-sessions")
	require.Equal(t, 1, strings.Count(config, "shutdown-sessions"))
	sockets := regexp.MustCompile(`(?m)^ +server \S+ (unix@\S+) addr (\S+)$`).FindAllStringSubmatch(sections[1], -1)
	require.Len(t, sockets, 3)
	for i, socket := range sockets {
		require.Contains(t, sections[2+i], "bind "+socket[1]+" ")
		require.Regexp(t, socket[2]+":5440 ssl .*verify required", sections[2+i])
	}
}
