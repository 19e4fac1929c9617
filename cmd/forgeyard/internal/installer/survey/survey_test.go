// This file tests which machines are refused, and which rules their firewalls need.

package survey

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const sound = `Welcome to Debian!
system debian 13
system-name Debian GNU/Linux 13 (trixie)
memory 1950000
disk 30000000
address 127.0.0.1
address 203.0.113.2
address 10.0.0.2
listener tcp 0.0.0.0:22 sshd
offered patroni 4.0.7-1
offered postgresql-client 17+278
`

var needsPatroni = Needs{
	Patroni: map[string]netip.Addr{"a": netip.MustParseAddr("10.0.0.1"), "b": netip.MustParseAddr("10.0.0.2")},
	Network: netip.MustParsePrefix("10.0.0.0/24"), Authority: "ours", PostgreSQL: 17,
}

func TestWrongMachineIsRefusedWithItsCause(t *testing.T) {
	for facts, want := range map[string]string{
		"": "",
		"system ubuntu 24.04\nsystem-name Ubuntu 24.04": "it has Ubuntu 24.04, but Patroni needs Debian 13",
		"installed patroni 3.0.2-2":                     "Patroni 3.0.2-2",
		"installed patroni 1:4.1":                       "",
		"memory 980000":                                 "957 MiB of memory",
		"disk 5000000":                                  "4.8 GiB free",
		"database wiki":                                 "already in use, for wiki",
		"patroni\nauthority theirs":                     "another Patroni",
		"leftover /var/lib/etcd/forgeyard":              "another cluster",
		"etcd":                                          "etcd is already in use",
		"listener tcp [::]:8008 synapse":                "TCP port 8008 is in use by synapse",
		"listener tcp *:80":                             "TCP port 80 is in use by another program",
		"listener tcp 127.0.0.1:2379 etcd":              "",
		"patroni\netcd\nauthority ours\ndisk 1":         "",
		"authority ours\nsystem debian 14\nmemory 1":    "",
		"listener udp 0.0.0.0:80 other\nmemory not-a-number\nmemory 2000000": "",
	} {
		problems := parse("b", []byte(sound+facts)).problems(needsPatroni)
		if want == "" {
			require.Empty(t, problems, facts)
			continue
		}
		require.Len(t, problems, 1, facts)
		require.Contains(t, problems[0], want)
	}
}

func TestManagedServerNeedsAClientThatIsAsNew(t *testing.T) {
	debian12 := strings.NewReplacer("debian 13", "debian 12", "17+278", "15+248").Replace(sound)
	m := parse("b", []byte(debian12+"program docker\nprogram restic\ndatabase wiki"))
	require.Empty(t, m.problems(Needs{PostgreSQL: 15}))
	require.Equal(t, []string{"sqlite3", "postgresql-client"}, m.Lacks(Needs{PostgreSQL: 15}))
	require.Contains(t, m.problems(Needs{PostgreSQL: 17})[0], "postgresql-client-17")
	require.Empty(t, parse("b", []byte(debian12+"dumper 17.2\ndumper 15.1")).problems(Needs{PostgreSQL: 17}))
}

func TestPrivateAddressIsFoundInItsNetwork(t *testing.T) {
	m := parse("b", []byte(sound+"address 10.19.0.5\naddress 198.18.0.1"))
	address, err := m.AddressIn(needsPatroni.Network, netip.MustParseAddr("10.0.0.9"))
	require.NoError(t, err)
	require.Equal(t, "10.0.0.2", address.String())
	_, err = m.AddressIn(netip.MustParsePrefix("10.0.0.0/8"), netip.Addr{})
	require.ErrorContains(t, err, "several addresses")
	_, err = m.AddressIn(netip.MustParsePrefix("192.168.0.0/24"), netip.Addr{})
	require.ErrorContains(t, err, "only 203.0.113.2, 10.0.0.2, 10.19.0.5;")
	_, err = m.AddressIn(netip.Prefix{}, netip.MustParseAddr("10.0.0.9"))
	require.ErrorContains(t, err, "10.0.0.9")
}

// judge lets the machine a hear the given reply from the ports of b whose targets contain a text.
func judge(facts, target string, reply Reply, n Needs) Verdict {
	machines := []Machine{parse("a", []byte(sound)), parse("b", []byte(sound+facts))}
	replies := Replies{"a": {}, "b": {}}
	for _, from := range machines {
		for _, to := range targetsOf(from, machines, n) {
			if replies[from.Host][to] = Refuses; from.Host == "a" && strings.Contains(to, target) {
				replies["a"][to] = reply
			}
		}
	}
	return Judge(machines, n, replies)
}

func TestHostsPrivateAddressNeedsRulesForAllItsPorts(t *testing.T) {
	needs := needsPatroni
	needs.Addresses = needs.Patroni
	const ufw = `ufw -P INPUT DROP
ufw -A ufw-user-input -d 198.18.0.1/32 -i podman0 -p tcp -j ACCEPT
ufw -A ufw-user-input -s 10.0.0.0/25 -p tcp -j ACCEPT
`
	v := judge(ufw, "/10.0.0.2/", Silent, needs)
	require.Empty(t, v.Problems)
	require.Equal(t, []Rules{{"b", []string{
		"sudo ufw allow from 10.0.0.0/24 to 10.0.0.2 proto tcp", "sudo ufw allow in on podman0 to 10.0.0.2 proto tcp",
	}}}, v.Firewall)

	const complete = ufw + `ufw -A ufw-user-input -s 10.0.0.0/24 -d 10.0.0.2/32 -p tcp -j ACCEPT
ufw -A ufw-user-input -d 10.0.0.2/32 -i podman0 -p tcp -j ACCEPT
`
	require.NoError(t, judge(complete, "no port", Silent, needs).Err())
	require.ErrorContains(t, judge(complete, "/10.0.0.2/443", Silent, needs).Err(), "TCP 443 of its private address")
}

func TestClosedPortsAreExplained(t *testing.T) {
	const ufw = `ufw -P INPUT DROP
ufw -P FORWARD DROP
ufw -A ufw-user-input -p tcp -m multiport --dports 22,80 -j ACCEPT
`
	v := judge(ufw, "/", Silent, needsPatroni)
	require.Empty(t, v.Problems)
	require.Equal(t, []Rules{{"b", []string{
		"sudo ufw allow 443,7443,7480/tcp",
		"sudo ufw allow 7443,7444/udp",
		"sudo ufw allow from 10.0.0.0/24 to any port 2379,2380,5440,8008 proto tcp",
		"sudo ufw allow in on podman0 to 198.18.0.1 proto tcp",
		"sudo ufw route allow in on podman0",
	}}}, v.Firewall)
	require.ErrorIs(t, v.Err(), ErrUnfit)

	// A rule that exists but does not help is not printed again.
	const wrongSource = "ufw -A ufw-user-input -s 10.1.0.0/24 -p tcp -m tcp --dport 2380 -j ACCEPT"
	require.ErrorContains(t, judge(wrongSource, "/2380", Silent, needsPatroni).Err(), "TCP 2380 of its private address")
	require.ErrorContains(t, judge("", "tcp/b/7480", Silent, needsPatroni).Err(), "a does not reach its ports TCP 7480")
	require.ErrorContains(t, judge("", "/b/", Unknown, needsPatroni).Err(), "does not resolve on a")
	require.NoError(t, judge("", "/443", Silent, needsPatroni).Err(), "a firewall may admit only the balancer")

	unchecked := judge("", "udp/", Silent, needsPatroni)
	require.NoError(t, unchecked.Err())
	require.Len(t, unchecked.Notes, 1)

	managed := Needs{Outside: []string{"db:5432"}}
	require.Equal(t, []string{"b: it does not reach db:5432; admit this machine there"},
		judge("", "/db/", Answers, managed).Problems)
}

func TestSingleMachineMustAdmitVisitors(t *testing.T) {
	rules := func(facts string) []Rules {
		return Judge([]Machine{parse("b", []byte(sound+facts))}, Needs{}, Replies{"b": {}}).Firewall
	}
	const ufw = "ufw -A ufw-user-input -p tcp -m multiport --dports 22,80 -j ACCEPT\n"
	require.Equal(t, []Rules{{"b", []string{"sudo ufw allow 443/tcp"}}}, rules(ufw))
	require.Empty(t, rules(strings.Replace(ufw, "80", "80,443", 1)))
	require.Empty(t, rules(""))
}

func TestNewMemberNeedsRoomForAllDatabases(t *testing.T) {
	problems := func(memberFacts string) []string {
		machines := []Machine{parse("a", []byte(sound+"authority ours\n"+memberFacts)), parse("b", []byte(sound))}
		return slices.DeleteFunc(Judge(machines, needsPatroni, nil).Problems, func(problem string) bool {
			return !strings.Contains(problem, "GiB")
		})
	}
	require.Empty(t, problems("stored 20000000"))
	require.Len(t, problems("stored 30000000"), 1)
	require.Contains(t, problems("stored 30000000")[0], "28.6 GiB free for /var/lib/postgresql, but needs 35.6")
}
