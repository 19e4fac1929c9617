// This file reads the state of the machines, and the cluster's own view of itself.

package patroni

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// node is a member of the cluster, or a host that only needs HAProxy.
type node struct {
	Host, Address string // Address is empty unless the machine is a member.
	Unreachable   string
	Files         []byte   // Files is the archive that the machine should have.
	Stamp         string   // Stamp is the digest of the archive that it has.
	Has, Runs     []string // These are the words of the script's verb state.
}

func (n node) has(what string) bool  { return slices.Contains(n.Has, what) }
func (n node) runs(unit string) bool { return slices.Contains(n.Runs, unit) }
func (n node) isCurrent() bool {
	return n.Stamp == setup.Digest(n.Files) && n.runs("forgeyard-haproxy")
}

// View is what the cluster knows about itself.
type View struct {
	Through string // Through is the machine that has answered. It is empty if etcd has no quorum.
	members []member
	servers []server
	shared  shared
}

// member is an entry of etcdctl member list.
type member struct {
	ID        uint64   `json:"ID"`
	PeerURLs  []string `json:"peerURLs"`
	IsLearner bool     `json:"isLearner"`
}

func peerURL(address string) string { return "https://" + address + ":2380" }

func (m member) address() string {
	return strings.TrimSuffix(strings.TrimPrefix(cmp.Or(m.PeerURLs...), "https://"), ":2380")
}

// server is an entry of patronictl list. Its Member is its address.
type server struct {
	Member, Role, State string
	PendingRestart      string `json:"Pending restart"`
}

func (v View) server(address string) server {
	if i := slices.IndexFunc(v.servers, func(s server) bool { return s.Member == address }); i >= 0 {
		return v.servers[i]
	}
	return server{}
}

// Primary returns the address of the running primary, or "".
func (v View) Primary() string {
	if i := slices.IndexFunc(v.servers, func(s server) bool { return s.Role == "Leader" }); i >= 0 {
		if v.servers[i].State == "running" {
			return v.servers[i].Member
		}
	}
	return ""
}

// Lists reports whether the Patroni at an address has reported within the last half minute.
func (v View) Lists(address string) bool { return v.server(address).Member != "" }

// facts is the state of a whole cluster.
type facts struct {
	Patroni setup.Patroni
	Nodes   []node
	View    View
}

func (c Cluster) ask(ctx context.Context, host string, args ...string) ([]byte, error) {
	return c.Fleet.Machines.Run(ctx, host, machine.Patroni, nil, append([]string{c.Patroni.Name}, args...)...)
}

func (c Cluster) observe(ctx context.Context, hosts []string) (f facts, err error) {
	f = facts{Patroni: c.Patroni, Nodes: make([]node, len(hosts))}
	for i, host := range hosts {
		f.Nodes[i].Host = host
		if address, isMember := c.Patroni.Machines[host]; isMember {
			f.Nodes[i].Address = address.String()
		}
		if f.Nodes[i].Files, err = archiveFor(c.Patroni, host); err != nil {
			return f, err
		}
	}
	var looks tasks.Children
	for i := range f.Nodes {
		looks.Go(func() {
			n := &f.Nodes[i]
			out, err := c.ask(ctx, n.Host, "state")
			if err != nil {
				n.Unreachable = strings.Join(strings.Fields(err.Error()), " ")
			}
			n.Stamp = cmp.Or(installer.ValuesOf("stamp", out)...)
			n.Has, n.Runs = installer.ValuesOf("has", out), installer.ValuesOf("runs", out)
		})
	}
	looks.Wait()
	var founded []string
	for _, n := range f.Nodes {
		if n.Address != "" && n.has("etcd") && n.runs("etcd") {
			founded = append(founded, n.Host)
		}
	}
	f.View = c.View(ctx, founded)
	return f, ctx.Err()
}

// View asks members in turn, until one of them has etcd's quorum.
func (c Cluster) View(ctx context.Context, hosts []string) View {
	for _, host := range hosts {
		if out, err := c.ask(ctx, host, "view"); err == nil {
			if v, err := parseView(host, out); err == nil {
				return v
			}
		}
	}
	return View{}
}

func decoded(fact string, out []byte) []byte {
	text, _ := base64.StdEncoding.DecodeString(cmp.Or(installer.ValuesOf(fact, out)...)) // Damage makes it empty.
	return text
}

func parseView(host string, out []byte) (View, error) {
	v := View{Through: host}
	var list struct {
		Members []member `json:"members"`
	}
	if err := json.Unmarshal(decoded("members", out), &list); err != nil || list.Members == nil {
		return v, errors.Join(errors.New("etcd lists no member"), err)
	}
	v.members = list.Members
	// Patroni lists nothing until it has created the cluster.
	if servers := decoded("servers", out); len(servers) > 0 {
		if err := json.Unmarshal(servers, &v.servers); err != nil {
			return v, fmt.Errorf("patronictl list: %w", err)
		}
	}
	return v, yamlsyntax.Unmarshal("Patroni's settings", decoded("settings", out), &v.shared)
}
