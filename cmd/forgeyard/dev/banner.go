// This file prints the progress of `forgeyard dev` while the fleet starts, and then its addresses and the commands to try.

package dev

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// progressPrinter prints one line per step.
func progressPrinter(out io.Writer) func(fleet.Step) {
	return func(s fleet.Step) {
		fmt.Fprintf(out, "  + %-10s %-8s %5.1fs   %s\n", s.Subject, s.State, s.Took.Seconds(), s.Detail)
	}
}

// suggestion is one command that the banner offers.
type suggestion struct{ command, why string }

func (s suggestion) line() string { return fmt.Sprintf("  %-34s %s", s.command, s.why) }

// tryNext lists the commands that the banner suggests, in an order in which they all work. LEADER and FOLLOWER are
// placeholders for the current leader and a follower.
var tryNext = []suggestion{
	{"forgeyard cluster status --watch", "see it live (Ctrl-C ends it)"},
	{"forgeyard cluster roles", "who owns what, under which epoch"},
	{"forgeyard run exec -- echo hello", "run a job and see its log live"},
	{"forgeyard build list", "what each push has become"},
	{"forgeyard env list", "what runs on the hosts"},
	{"forgeyard release channel list", "where each release channel points"},
	{"forgeyard deploy status", "the modules that each daemon runs"},
	{"forgeyard queues", "what waits, and for how long"},
	{"forgeyard dev kill LEADER", "end the leader and watch a failover"},
	{"forgeyard dev resume LEADER", "start it again, as a new incarnation"},
	{"forgeyard dev partition FOLLOWER", "cut a daemon off"},
	{"forgeyard dev heal FOLLOWER", "reconnect it"},
	{"forgeyard actors --tree", "the live actor tree"},
	{"forgeyard dev crash watcher", "make an actor panic, and see it restart"},
}

// suggestions returns the example commands in tryNext, with LEADER and FOLLOWER replaced by the given daemon names.
func suggestions(leader, follower string) []suggestion {
	names := strings.NewReplacer("LEADER", leader, "FOLLOWER", follower)
	var out []suggestion
	for _, s := range tryNext {
		out = append(out, suggestion{names.Replace(s.command), s.why})
	}
	return out
}

// logsLine tells where the daemons log.
func logsLine(dir string) string { return "Logs        " + dir + "/node-*/daemon.log" }

// printPlaces prints the fleet's addresses and paths once it is ready.
func printPlaces(out io.Writer, f *fleet.Fleet, exe string) {
	fmt.Fprintf(out, "Console     %s/console/\n", f.Nodes()[0].Endpoint())
	fmt.Fprintf(out, "API         %s\n", f.Nodes()[0].Endpoint())
	fmt.Fprintln(out, logsLine(f.Dir()))
	fmt.Fprintf(out, "Git forge   %s/NAME.git is added with: forgeyard repo add local NAME\n", f.GitDir())
	fmt.Fprintf(out, "HTTPS       with domains: [NAME.localhost] in an environment: %s\n", curlLine(f, "NAME.localhost", "<(forgeyard domain authority)"))
	fmt.Fprintf(out, "Downloads   %s\n", f.Downloads())
	fmt.Fprintf(out, "Hook secret %s\n", f.HookSecretFile())
	fmt.Fprintf(out, "2nd shell   eval \"$(%s dev env)\"\n", exe)
}

// printBanner suggests commands, using the names of the current leader and a follower.
func printBanner(ctx context.Context, out io.Writer, f *fleet.Fleet) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // Print the banner even if there is no leader.
	defer cancel()
	nodes := f.Nodes()
	leader, follower := nodes[0].Name, nodes[len(nodes)-1].Name
	if n, err := f.Leader(ctx); err == nil && n.Name != leader {
		leader, follower = n.Name, leader
	}
	fmt.Fprintln(out, "Try next:")
	for _, s := range suggestions(leader, follower) {
		fmt.Fprintln(out, s.line())
	}
	fmt.Fprintln(out, "Stop with Ctrl-C.")
}
