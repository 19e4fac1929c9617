// This file looks for a container runtime's firewall rules, and makes the runtime restore them if they are missing.

package container

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

// RuleSet describes one part of the firewall to which a container runtime adds rules when it runs as root.
type RuleSet struct {
	list []string       // list is the command that prints the rules.
	mark *regexp.Regexp // mark matches a rule that belongs to the runtime.
}

var (
	listMasquerading = []string{"iptables", "-w", "2", "-t", "nat", "-S", "POSTROUTING"}
	listForwarding   = []string{"iptables", "-w", "2", "-S", "FORWARD"}
	podmanChain      = regexp.MustCompile(`-j (NETAVARK|CNI-)`)

	dockerRuleSets = []RuleSet{
		{listMasquerading, regexp.MustCompile(`-o docker0 -j MASQUERADE`)},
		{listForwarding, regexp.MustCompile(`-j DOCKER`)},
		{[]string{"nft", "list", "tables"}, regexp.MustCompile(`docker-bridges`)},
	}
	podmanRuleSets = []RuleSet{
		{listMasquerading, podmanChain},
		{listForwarding, podmanChain},
		{[]string{"nft", "list", "tables"}, regexp.MustCompile(`netavark`)},
	}
)

// RuleSets returns the places in the firewall where the runtime currently has rules. They depend on its version and its settings.
func (r *Runtime) RuleSets(ctx context.Context) (found []RuleSet) {
	sets := podmanRuleSets
	if r.engine.docker {
		sets = dockerRuleSets
	}
	for _, set := range sets {
		if present, err := set.look(ctx); err == nil && present {
			found = append(found, set)
		}
	}
	return found
}

// Missing reports whether the container runtime's firewall rules have been removed. It returns false if the rules cannot be listed.
func (s RuleSet) Missing(ctx context.Context) bool {
	present, err := s.look(ctx)
	return err == nil && !present
}

func (s RuleSet) look(ctx context.Context) (present bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, s.list[0], s.list[1:]...).Output()
	return s.mark.Match(out), err
}

// ReloadNetwork makes Podman write the firewall rules of a running container again. The container keeps its address.
func (r *Runtime) ReloadNetwork(ctx context.Context, name string) error {
	_, err := r.ask(ctx, "network", "reload", name)
	return err
}

// Running lists the running containers, apart from the given ones.
func (r *Runtime) Running(ctx context.Context, except []string) ([]string, error) {
	running, err := r.ask(ctx, "ps", "--format", "{{.Names}}")
	return slices.DeleteFunc(strings.Fields(running), func(name string) bool { return slices.Contains(except, name) }), err
}

// CheckRestart fails unless systemd runs Docker's engine, so that RestartEngine can work.
func (r *Runtime) CheckRestart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if err := exec.CommandContext(ctx, "systemctl", "is-active", "--quiet", "docker.service").Run(); err != nil {
		return fmt.Errorf("the systemd unit docker.service is not active: %w", err)
	}
	return nil
}

// RestartEngine asks systemd to restart Docker's engine. It waits until the engine has written the given rules, and answers.
func (r *Runtime) RestartEngine(ctx context.Context, rules []RuleSet) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "systemctl", "try-restart", "--no-block", "docker.service").CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl try-restart docker: %w: %s", err, strings.TrimSpace(string(out)))
	}
	for backoff.Sleep(ctx, 250*time.Millisecond) == nil {
		if slices.ContainsFunc(rules, func(set RuleSet) bool { return set.Missing(ctx) }) {
			continue
		}
		if _, err := r.Running(ctx, nil); err == nil {
			return nil
		}
	}
	return fmt.Errorf("the firewall rules were still missing %s after a restart of Docker", askTimeout)
}

// Arrivals counts the incoming TCP connections in a process's network namespace. The count includes connections that were dropped because the listen
// queue was full. It also includes those whose accept is deferred until they send data, as Apache does. ok is false if the process has exited.
func Arrivals(pid int) (count uint64, ok bool) {
	snmp, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "net", "snmp"))
	// The error is ignored, because netstat exists whenever snmp does.
	netstat, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "net", "netstat"))
	return arrivals(string(snmp), string(netstat)), err == nil
}

func arrivals(snmp, netstat string) uint64 {
	return counter(snmp, "PassiveOpens") + counter(netstat, "ListenDrops") + counter(netstat, "TCPDeferAcceptDrop")
}

// counter returns the named counter from a kernel table such as /proc/net/snmp, in which lines of names alternate with lines of values.
func counter(table, name string) uint64 {
	lines := strings.Split(table, "\n")
	for i := 0; i+1 < len(lines); i += 2 {
		values := strings.Fields(lines[i+1])
		if at := slices.Index(strings.Fields(lines[i]), name); at >= 0 && at < len(values) {
			n, _ := strconv.ParseUint(values[at], 10, 64) // The kernel wrote the number, so it is valid.
			return n
		}
	}
	return 0
}
