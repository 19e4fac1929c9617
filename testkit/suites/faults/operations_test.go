//go:build e2e

// This file tests changes to a fleet of real processes, made with the CLI.

package faults

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func (o operator) requireHealthyVoters(want int) {
	o.t.Helper()
	o.await("healthy voters", func() bool {
		s, err := o.leader().Status(o.t.Context())
		return err == nil && s.Quorum.VotersTotal == want && s.Quorum.Health == health.QuorumHealthy
	})
}

func TestClusterOfRealProcessesGrowsAndShrinks(t *testing.T) {
	t.Parallel()
	w := scenario.Start(t, fleet.Options{Nodes: 1, Agents: 1, Env: []string{fleet.CheapJobs}})
	o, stop := operatorOf(t, w.Fleet), w.Traffic(t)
	// interrupted starts a command, injects a fault into the leader meanwhile, and then repeats the command.
	interrupted := func(kill bool, args ...string) {
		leader, first := o.leader(), make(chan struct{})
		go func() { defer close(first); o.try(args...) }()
		<-time.After(40 * time.Millisecond)
		if kill {
			require.NoError(t, leader.Kill())
		} else {
			require.NoError(t, w.Partition(leader.Name, false))
		}
		<-time.After(1500 * time.Millisecond) // Wait longer than an election takes.
		if kill {
			require.NoError(t, leader.Resume(t.Context()))
		} else {
			require.NoError(t, w.Heal(leader.Name))
		}
		<-first
		o.insist(args...)
	}
	for voters := 2; voters <= 5; voters++ {
		n, err := w.AddNode(t.Context(), false)
		require.NoError(t, err)
		interrupted(voters%2 == 0, "cluster", "promote", n.Name, "--yes")
		o.requireHealthyVoters(voters)
	}
	for i, n := range w.Nodes()[3:] {
		interrupted(i == 0, "cluster", "remove", n.ID.String(), "--confirm", n.ID.String())
		o.await(n.Name+" exits", func() bool { return n.State() == "dead" })
		o.requireHealthyVoters(4 - i)
	}
	stop()
	w.Settle(t, 100)
}

// runbook returns the commands of the first code block under a heading of docs/lost-machine.md, with its
// variables expanded.
func runbook(t *testing.T, heading string, vars map[string]string) (commands [][]string) {
	text, err := os.ReadFile("../../../docs/lost-machine.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(text), "# "+heading+"\n")
	require.True(t, found, heading)
	for line := range strings.Lines(regexp.MustCompile(`(?m)(^forgeyard .*\n)+`).FindString(section)) {
		commands = append(commands, strings.Fields(os.Expand(line, func(name string) string { return vars[name] }))[1:])
	}
	require.NotEmpty(t, commands, heading)
	return commands
}

func TestRunbookReplacesADeadVoter(t *testing.T) {
	t.Parallel()
	w := scenario.Start(t, fleet.Options{Agents: 1})
	o, lost := operatorOf(t, w.Fleet), w.Nodes()[2]
	require.NoError(t, lost.Kill())
	o.expect(cli.ExitRefused, "1 of 2 voters available", "cluster", "remove", "node-b", "--confirm", "node-b")
	o.expect(cli.ExitRefused, "add --confirm node-c", "cluster", "remove", "node-c", "--force", "--yes")
	o.expect(cli.ExitDenied, "FY-AUTH-020", "cluster", "remove", "node-c", "--force", "--confirm", "node-c", "--endpoint", w.Nodes()[0].Endpoint())

	// The new machine takes over the name and the addresses of the lost one.
	config, err := os.ReadFile(filepath.Join(w.Dir(), "node-c", "forgeyard.ron"))
	require.NoError(t, err)
	renamed := strings.NewReplacer("node-c/tls/node-c", "node-new/identity/node", "node-c/tls", "node-new/identity", "node-c/data", "node-new/data")
	require.NoError(t, os.Mkdir(filepath.Join(w.Dir(), "node-new"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(w.Dir(), "node-new", "forgeyard.ron"), []byte(renamed.Replace(string(config))), 0o600))
	vars := map[string]string{"NODE": "node-c", "CONFIG": "node-new/forgeyard.ron", "PKI": "pki", "NEW": "node-new/identity"}
	for _, args := range runbook(t, "Replace a node by hand", vars) {
		switch {
		case args[1] == "reset": // The manual says to skip this step on a new machine.
		case args[0] == "daemon":
			p, err := fleet.StartProcess("node-new", o.exe, args, nil, w.Dir(), filepath.Join(w.Dir(), "node-new", "daemon.log"))
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, p.Kill()) })
		case args[1] == "promote":
			o.insist(args...) // Repeat the command until the node has caught up.
		default:
			o.run(args...)
		}
	}
	o.requireHealthyVoters(3)
	o.expect(0, "reason: replaced", "audit", "list", "-o", "json")
	o.expect(0, "transferred leadership to node-c", "cluster", "transfer-leader", "node-c", "--yes")
	o.expect(0, "replaced", "run", "exec", "--", "echo", "replaced")
}

// This test does not run in parallel, because its client keeps a fixed request rate even on a busy machine.
func TestPlannedMaintenanceCausesNoFailedAPIRequest(t *testing.T) {
	w := scenario.Start(t, fleet.Options{Hosts: 1, Agents: 1, Env: []string{fleet.CheapJobs}})
	o := operatorOf(t, w.Fleet)
	_, err := w.Submit(t.Context(), 0, fleet.ShellRun("first", 1, "true"))
	require.NoError(t, err)
	o.insist("cluster", "can-stop", "node-a")
	finish := o.requests()

	for i, n := range w.Nodes() {
		next := w.Nodes()[(i+1)%3].Name
		o.stop(n)
		o.await("can-stop refuses "+next, func() bool {
			_, exit := o.try("cluster", "can-stop", next)
			return exit == cli.ExitRefused
		})
		require.NoError(t, n.Resume(t.Context()))
		o.insist("cluster", "can-stop", next)
	}

	leader := o.leader()
	o.expect(0, "drained "+leader.Name, "cluster", "drain", leader.Name, "--yes")
	require.NotEqual(t, leader, o.leader())
	o.run("cluster", "undrain", leader.Name)

	certificates, err := filepath.Glob(filepath.Join(w.Dir(), "*", "tls", "*-*.crt"))
	require.NoError(t, err)
	hostCertificate := filepath.Join(w.Dir(), "host-1", "tls", "host.crt")
	certificates = append(certificates, hostCertificate)
	require.Len(t, certificates, 5)
	renew := slices.Concat([]string{"pki", "renew"}, certificates)
	connected := func() string {
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			status, _ := o.try("pki", "status", "-o", "name")
			assert.Len(c, strings.Fields(status), len(certificates), "each certificate is listed once")
		}, 30*time.Second, 100*time.Millisecond)
		return o.run("pki", "status", "-o", "json")
	}
	old := regexp.MustCompile(`"serial": "\w+"`).FindAllString(connected(), -1)
	o.run(renew...)
	o.await("no old certificate is in use", func() bool {
		status := connected()
		return !slices.ContainsFunc(old, func(serial string) bool { return strings.Contains(status, serial) })
	})

	o.run("pki", "rotate", "start")
	o.expect(cli.ExitRefused, "does not trust the new authority", "pki", "rotate", "switch")
	o.run(renew...) // This command also distributes ca.crt.
	o.insist("pki", "rotate", "switch")
	o.expect(cli.ExitRefused, "has a certificate of the old authority", "pki", "rotate", "finish", "--yes")
	o.run(renew[:len(renew)-1]...)
	o.await("only the host holds the rotation up", func() bool {
		out, _ := o.try("pki", "rotate", "finish", "--dry-run")
		return strings.Contains(out, "not ready: host host-1 has") && !strings.Contains(out, "node-")
	})
	o.run("pki", "renew", hostCertificate)
	o.insist("pki", "rotate", "finish", "--yes")
	require.Contains(t, connected(), `"revoked": [`+"\n")

	finish()
	w.Settle(t, 20)
	o.expect(0, "cuts off agent-1", "pki", "revoke", "agent", "agent-1", "--yes")
	o.await("the agent is refused", func() bool {
		log, err := os.ReadFile(w.Agents()[0].LogFile())
		return err == nil && strings.Contains(string(log), "FY-CERT-011")
	})
}
