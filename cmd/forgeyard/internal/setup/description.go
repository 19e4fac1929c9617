// This file reads and edits fleet.yaml, which lists the fleet's hosts. Edits preserve the user's comments.

package setup

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
	services "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

var errFolder = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-FLEET-001", Message: "the fleet's folder cannot be used",
	Hint: "fix the reported problem; --dir names the folder that forgeyard init wrote",
}

// Role is a function of a machine, such as daemon or agent. Its value is the key of the corresponding list in fleet.yaml.
type Role string

// These are the values of Role.
const (
	Daemon     Role = "daemons"
	Agent      Role = "agents"
	DeployHost Role = "deploy_hosts"
	// TrustedAgent is a second agent on a machine, which runs under its own Unix user. Only this agent gets stored secrets.
	TrustedAgent Role = "trusted_agents"
)

// Roles returns all Role values, in the order in which their machines are installed.
func Roles() []Role { return []Role{Daemon, Agent, TrustedAgent, DeployHost} }

// Kind returns the kind of certificate that a machine with Role r gets.
func (r Role) Kind() pki.Kind {
	return map[Role]pki.Kind{Daemon: pki.KindNode, Agent: pki.KindAgent, TrustedAgent: pki.KindAgent, DeployHost: pki.KindHost}[r]
}

// folder returns the name of the role's subfolder in a host's folder.
func (r Role) folder() string {
	return map[Role]string{Daemon: "daemon", Agent: "agent", TrustedAgent: "trusted", DeployHost: "host"}[r]
}

// Fleet is a folder written by forgeyard init, together with the content of its fleet.yaml. It contacts no machine.
type Fleet struct {
	Dir           string
	Hosts         []string // Hosts lists the machines that run daemons. The first creates the cluster.
	Agents        []string
	TrustedAgents []string // machines that run a second agent for stored secrets
	DeployHosts   []string // machines that run services
	KeeperFlags   []string
	// BalancerWait is how long a host keeps serving when it shuts down, so that a load balancer has time to remove it. Zero means at most 30 s.
	BalancerWait time.Duration

	privateAddresses map[string]string   // by host
	certificateDays  *int                // certificateDays is nil if the default applies.
	agentFlags       map[string][]string // the agents' flags, keyed by host name or by "all"
	dockerAccess     []string            // the agents that may use Docker, named as by agentKey
	balancers        services.Balancers
}

// Of lists the machines that have the given function, such as daemon or agent.
func (f Fleet) Of(r Role) []string {
	return map[Role][]string{Daemon: f.Hosts, Agent: f.Agents, TrustedAgent: f.TrustedAgents, DeployHost: f.DeployHosts}[r]
}

// Has reports whether a host has a role.
func (f Fleet) Has(host string, r Role) bool { return slices.Contains(f.Of(r), host) }

type description struct {
	Daemons      []string            `yaml:"daemons"`
	Agents       []string            `yaml:"agents"`
	Trusted      []string            `yaml:"trusted_agents"`
	DeployHosts  []string            `yaml:"deploy_hosts"`
	AgentFlags   map[string][]string `yaml:"agent_flags"`
	KeeperFlags  []string            `yaml:"keeper_flags"`
	DockerAccess []string            `yaml:"docker_access"`

	PrivateAddresses map[string]string `yaml:"private_addresses"`
	CertificateDays  *int              `yaml:"certificate_days"`
	TrustedProxies   []string          `yaml:"trusted_proxies"`
	ProxyProtocol    []string          `yaml:"proxy_protocol"`
	BalancerWait     string            `yaml:"balancer_wait"`
}

func descriptionFile(dir string) string { return filepath.Join(dir, "fleet.yaml") }

// CheckHosts rejects invalid and duplicate host names. It removes the brackets of IPv6 addresses in place.
func CheckHosts(hosts []string) error {
	for i := range hosts {
		hosts[i] = strings.Trim(hosts[i], " []")
		if err := pki.CheckHost(hosts[i]); err != nil || strings.HasPrefix(hosts[i], "*") || net.ParseIP(hosts[i]).IsUnspecified() {
			return fmt.Errorf("%q is not a host name or an IP address of a machine", hosts[i])
		}
		if slices.ContainsFunc(hosts[:i], func(other string) bool { return Label(other) == Label(hosts[i]) }) {
			return fmt.Errorf("the machine %s is given twice", hosts[i])
		}
	}
	return nil
}

// Open reads the fleet folder that `forgeyard init` created, and updates its per-machine subfolders. dir must be an absolute path.
func Open(dir string) (Fleet, error) {
	if err := refuseHalfRestored(dir); err != nil {
		return Fleet{}, err
	}
	if err := refuseHalfSwitched(dir); err != nil {
		return Fleet{}, err
	}
	if err := refuseAfterLastBackup(dir); err != nil {
		return Fleet{}, err
	}
	f, err := readFolder(dir)
	if err != nil {
		return f, err
	}
	if err := f.balancers.CheckPrefixLengths(); err != nil {
		return f, errFolder.Because("%s: %v", descriptionFile(dir), err)
	}
	return f, f.HostFiles().writeHosts()
}

// OpenDuringGrowth is like Open, but also accepts a folder in the middle of the switch of forgeyard fleet grow.
func OpenDuringGrowth(dir string) (Fleet, error) {
	if refuseHalfSwitched(dir) != nil {
		return OpenRestored(dir)
	}
	return Open(dir)
}

// OpenDuringMove is like Open, but also accepts a fleet folder whose final backup before a move to
// another server has begun. Only the commands that perform the move may call it.
func OpenDuringMove(dir string) (Fleet, error) {
	if err := refuseHalfRestored(dir); err != nil {
		return Fleet{}, err
	}
	return OpenRestored(dir)
}

// OpenRestored is like Open, but works in the middle of a restore, before the database dump has been loaded. Only `forgeyard fleet restore` may call
// it. Unlike Open, it tolerates a load balancer address range that is too broad, because the operator cannot edit the fleet.yaml inside a backup.
func OpenRestored(dir string) (Fleet, error) {
	f, err := readFolder(dir)
	if err != nil {
		return f, err
	}
	return f, f.HostFiles().writeHosts()
}

func readFolder(dir string) (Fleet, error) {
	if !exists(filepath.Join(dir, "hosts")) {
		return Fleet{}, errFolder.Because("%s is not a fleet folder created by forgeyard init", dir).
			Hinted("name the folder with --dir; if it is lost, add --folder-only to: forgeyard fleet restore RECOVERY-FILE")
	}
	f := Fleet{Dir: dir}
	if err := convertReleased(dir); err != nil {
		return f, errFolder.Wrap(err, "%s cannot be converted from the layout of an earlier Forgeyard version", dir)
	}
	err := f.readDescription()
	return f, err
}

func (f *Fleet) readDescription() error {
	file := descriptionFile(f.Dir)
	text, err := textfile.Read(file)
	if err != nil {
		return errFolder.Wrap(err, "")
	}
	var d description
	if err := yamlsyntax.UnmarshalStrict(file, text, &d); err != nil {
		if wrong := (*yaml.TypeError)(nil); !errors.As(err, &wrong) {
			return errFolder.Because("%v", err)
		}
		const fields = "; it has daemons, agents, trusted_agents, deploy_hosts, agent_flags, keeper_flags, " +
			"private_addresses, trusted_proxies, proxy_protocol, balancer_wait, certificate_days and docker_access"
		cause := strings.NewReplacer("yaml: ", "", "unmarshal errors:\n  ", "", " in type setup.description", fields,
			"into []string", "into a list", "into map[string]string", "into pairs like {HOST: ADDRESS}", "into int", "into a whole number").Replace(err.Error())
		if bytes.ContainsRune(userinput.Text(text), '\u00a0') {
			cause += "; the file has a no-break space (U+00A0), which YAML does not take for a space"
		}
		return errFolder.Because("%s: %s", file, cause)
	}
	if err := errors.Join(CheckHosts(d.Daemons), CheckHosts(d.Agents), CheckHosts(d.Trusted), CheckHosts(d.DeployHosts)); err != nil {
		return errFolder.Because("%s: %v", file, err).Hinted("give each name or address once, without user, scheme or port")
	}
	if err := errors.Join(checkCertificateDays(d.CertificateDays), d.checkPrivateAddresses()); err != nil {
		return errFolder.Because("%s: %v", file, err)
	}
	if f.balancers, err = d.balancers(); err != nil {
		return errFolder.Because("%s: %v", file, err)
	}
	if f.BalancerWait, err = d.balancerWait(); err != nil {
		return errFolder.Because("%s: balancer_wait: %v", file, err)
	}
	f.certificateDays, f.privateAddresses = d.CertificateDays, d.PrivateAddresses
	if len(d.Daemons) == 0 {
		return errFolder.Because("%s lists no daemons", file)
	}
	for host := range d.AgentFlags {
		if host != "all" && !d.namesAgent(host) {
			return errFolder.Because("%s: agent_flags names %q, which is neither `all` nor a machine listed under `agents`", file, host)
		}
	}
	for _, agent := range d.DockerAccess {
		if !d.namesAgent(agent) {
			return errFolder.Because("%s: docker_access names %q, which is not an agent", file, agent).
				Hinted("write MACHINE for an entry of agents, or MACHINE-trusted for an entry of trusted_agents")
		}
	}
	f.TrustedAgents, f.KeeperFlags, f.dockerAccess = d.Trusted, d.KeeperFlags, d.DockerAccess
	f.Hosts, f.Agents, f.DeployHosts, f.agentFlags = d.Daemons, d.Agents, d.DeployHosts, d.AgentFlags
	return nil
}

// editDescription lets the function edit modify the top-level mapping of fleet.yaml. It creates the file if it is missing.
func editDescription(dir string, edit func(top *yaml.Node)) error {
	text, err := textfile.Read(descriptionFile(dir))
	if errors.Is(err, os.ErrNotExist) {
		text, err = render("fleet.yaml", page{}), nil
	}
	var doc *yaml.Node
	if err == nil {
		doc, err = yamlsyntax.First(descriptionFile(dir), text)
	}
	if err != nil || len(doc.Content) == 0 || doc.Content[0].Kind != yaml.MappingNode {
		return errFolder.Wrap(err, "%s cannot be changed", descriptionFile(dir))
	}
	edit(doc.Content[0])
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := encoder.Encode(doc); err != nil {
		return err
	}
	return replace(descriptionFile(dir), out.Bytes(), 0o600)
}

// valueOf returns the value of a key in a YAML mapping. If the key is missing or null, it first stores an empty node of the given kind.
func valueOf(mapping *yaml.Node, key string, kind yaml.Kind) *yaml.Node {
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == key {
			if pair[1].Tag == "!!null" {
				*pair[1] = yaml.Node{Kind: kind, Style: yaml.FlowStyle}
			}
			return pair[1]
		}
	}
	value := &yaml.Node{Kind: kind, Style: yaml.FlowStyle}
	mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, value)
	return value
}

func deleteKeys(mapping *yaml.Node, keys ...string) {
	pairs := slices.Collect(slices.Chunk(mapping.Content, 2))
	mapping.Content = slices.Concat(slices.DeleteFunc(pairs, func(pair []*yaml.Node) bool { return slices.Contains(keys, pair[0].Value) })...)
}

// Describe appends the fleet's hosts to the lists in fleet.yaml.
func (f Fleet) Describe() error {
	return editDescription(f.Dir, func(top *yaml.Node) {
		for _, r := range Roles() {
			for _, host := range f.Of(r) {
				list := valueOf(top, string(r), yaml.SequenceNode)
				if !slices.ContainsFunc(list.Content, func(n *yaml.Node) bool { return n.Value == host }) {
					list.Content = append(list.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: host})
				}
			}
		}
	})
}

// Forget removes a machine from fleet.yaml, and deletes its subfolder of the fleet folder, including
// its keys. The name can then be used for a new machine.
func (f Fleet) Forget(host string) error {
	err := editDescription(f.Dir, func(top *yaml.Node) {
		for _, r := range Roles() {
			list := valueOf(top, string(r), yaml.SequenceNode)
			list.Content = slices.DeleteFunc(list.Content, func(n *yaml.Node) bool { return strings.Trim(n.Value, " []") == host })
		}
		access := valueOf(top, "docker_access", yaml.SequenceNode)
		access.Content = slices.DeleteFunc(access.Content, func(n *yaml.Node) bool { return n.Value == host || n.Value == host+trustedSuffix })
		deleteKeys(valueOf(top, "agent_flags", yaml.MappingNode), host, host+trustedSuffix)
		if f.privateAddresses[host] != "" { // Do not add an empty field.
			deleteKeys(valueOf(top, "private_addresses", yaml.MappingNode), host)
		}
	})
	if err != nil {
		return err
	}
	return errors.Join(f.Tickets().renameFounder(host, ""), os.RemoveAll(f.HostDir(host)))
}

// Installed lists the roles for which a host has a certificate. They may include roles that fleet.yaml no longer assigns.
func (f Fleet) Installed(host string) (roles []Role) {
	for _, r := range Roles() {
		if exists(f.Certificates().File(host, r)) {
			roles = append(roles, r)
		}
	}
	return roles
}

// Dropped lists the hosts whose role was deleted from fleet.yaml without the host being removed from the fleet.
func (f Fleet) Dropped() (hosts []string) {
	folders, _ := os.ReadDir(filepath.Join(f.Dir, "hosts")) // The error is ignored, because Open has already checked the directory.
	for _, folder := range folders {
		if host := folder.Name(); slices.ContainsFunc(f.Installed(host), func(r Role) bool { return !f.Has(host, r) }) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// Rename renames a machine in fleet.yaml, and deletes the machine's folder. If the new name is empty, the machine is removed from the fleet.
func (f Fleet) Rename(host, name string) error {
	if name == "" {
		return f.Forget(host)
	}
	if err := f.renameInDescription(host, name); err != nil {
		return err
	}
	return os.RemoveAll(f.HostDir(host))
}

func (f Fleet) renameInDescription(host, name string) error {
	names := map[string]string{host: name, host + trustedSuffix: name + trustedSuffix}
	err := editDescription(f.Dir, func(top *yaml.Node) {
		for field := range slices.Chunk(top.Content, 2) {
			for _, n := range field[1].Content {
				if next, found := names[strings.Trim(n.Value, " []")]; found {
					n.Value, n.Tag = next, "!!str"
				}
			}
		}
	})
	hadAddress := f.privateAddress(host) != ""
	if err != nil {
		return err
	}
	if err := f.renameMember(host, name); err != nil {
		return err
	}
	if err := f.readDescription(); err != nil || !hadAddress || !f.Has(name, DeployHost) {
		return err
	}
	return f.giveLocalAddresses([]string{name})
}

// HostDir is a host's folder.
func (f Fleet) HostDir(host string) string { return filepath.Join(f.Dir, "hosts", host) }

// Machines lists the machines of daemons, agents and services, without duplicates.
func (f Fleet) Machines() (all []string) {
	for _, host := range slices.Concat(f.Hosts, f.Agents, f.TrustedAgents, f.DeployHosts) {
		if !slices.Contains(all, host) {
			all = append(all, host)
		}
	}
	return all
}
