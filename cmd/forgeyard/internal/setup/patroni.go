// This file reads and edits the description of the Patroni cluster that belongs to a fleet.

package setup

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// Patroni describes the PostgreSQL with failover that runs on a fleet's machines. Its files are in the folder
// postgres, which every release puts into the fleet's backup.
type Patroni struct {
	// Name is Patroni's name of the cluster, and names the data folders of etcd and PostgreSQL.
	Name string `yaml:"name"`
	// Network is the private network in which a new machine's address is looked for. An adopted cluster has none.
	Network netip.Prefix `yaml:"network"`
	// Machines maps each member to its private address.
	Machines map[string]netip.Addr `yaml:"machines"`
	// Settings are the user's settings of PostgreSQL.
	Settings map[string]string `yaml:"settings"`
	// Extra is merged into Patroni's own configuration file.
	Extra yaml.Node `yaml:"extra"`

	dir string // dir is the fleet's folder.
	err error
}

const patroniPage = `# PostgreSQL with failover. After a change, run: forgeyard fleet apply

# The settings of PostgreSQL on all machines, such as {shared_buffers: 1GB, max_connections: 300}.
settings: {}

# Further settings of Patroni itself, which are merged into /etc/patroni/config.yml.
extra: {}

# Only forgeyard fleet grow, replace and restore change the rest.
name: ""
network: ""
machines: {}
`

func patroniFile(dir string) string { return filepath.Join(dir, "postgres", "patroni.yaml") }

// NewPatroni returns a cluster without machines. SetMachines writes its files into the fleet folder dir.
func NewPatroni(dir, name string, network netip.Prefix) Patroni {
	return Patroni{Name: name, Network: network, dir: dir}
}

// Patroni returns the fleet's Patroni, if it has one. If its file is damaged, the result's methods report that.
func (f Fleet) Patroni() (p Patroni, exists bool) {
	text, err := textfile.Read(patroniFile(f.Dir))
	if errors.Is(err, fs.ErrNotExist) {
		return p, false
	}
	if err == nil {
		p, err = parsePatroni(text)
	}
	if err != nil {
		p.err = errFolder.Because("%s: %v", patroniFile(f.Dir), err).Hinted("correct that file; no machine was changed")
	}
	p.dir = f.Dir
	return p, true
}

var (
	clusterName = regexp.MustCompile(`^[a-z][a-z0-9_]{0,62}$`)
	settingName = regexp.MustCompile(`^[a-z][a-z0-9_.]*$`)
	// ownSettings lists the settings of PostgreSQL without which a failover, or the encryption, would not work.
	ownSettings = []string{"listen_addresses", "port", "ssl", "synchronous_standby_names", "data_directory"}
)

func parsePatroni(text []byte) (p Patroni, err error) {
	if err := yamlsyntax.UnmarshalStrict("its YAML", text, &p); err != nil || p.Name == "" && p.Machines == nil {
		if _, isValid := errors.AsType[*yaml.TypeError](err); !isValid && err != nil {
			return p, err
		}
		if err == nil {
			err = errors.New("both are missing")
		}
		return p, fmt.Errorf("it needs name and machines, and may have network, settings and extra: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(p.Settings)) {
		switch {
		case !settingName.MatchString(name):
			return p, fmt.Errorf("settings: %.60q is not the name of a setting, such as shared_buffers", name)
		case slices.Contains(ownSettings, name):
			return p, fmt.Errorf("settings: %s cannot be changed, because Patroni and HAProxy depend on it", name)
		case p.Settings[name] == "":
			return p, fmt.Errorf("settings: %s has no value; delete it to get the default", name)
		}
	}
	addresses := slices.Collect(maps.Values(p.Machines))
	isInvalid := func(a netip.Addr) bool { return !a.Is4() }
	hasExtra := !p.Extra.IsZero() && p.Extra.Tag != "!!null"
	switch {
	case !clusterName.MatchString(p.Name):
		return p, fmt.Errorf("name: %.60q is not the name of a cluster", p.Name)
	case len(addresses) == 0 || slices.ContainsFunc(addresses, isInvalid):
		return p, errors.New("machines: each machine needs its private IPv4 address")
	case len(slices.Compact(p.Addresses())) < len(addresses):
		return p, errors.New("machines: two machines have the same address")
	case hasExtra && p.Extra.Kind != yaml.MappingNode:
		return p, errors.New("extra: write names and values, as in Patroni's own file")
	}
	return p, nil
}

// Err returns the problem with the cluster's file, if there is one.
func (p Patroni) Err() error { return p.err }

// File returns the path of the cluster's description.
func (p Patroni) File() string { return patroniFile(p.dir) }

// Hosts lists the members by name.
func (p Patroni) Hosts() []string { return slices.Sorted(maps.Keys(p.Machines)) }

// Addresses lists the private addresses of the members, in order.
func (p Patroni) Addresses() (addresses []string) {
	for _, address := range slices.SortedFunc(maps.Values(p.Machines), netip.Addr.Compare) {
		addresses = append(addresses, address.String())
	}
	return addresses
}

// SetMachines saves the cluster with these members. It creates the secrets and the certificate that they need.
func (p *Patroni) SetMachines(machines map[string]netip.Addr) error {
	if p.err != nil {
		return p.err
	}
	p.Machines = machines
	if err := p.completeSecrets(); err != nil {
		return err
	}
	return p.save()
}

// save writes the description, and keeps the user's comments. It writes the user's settings only into a new file.
func (p Patroni) save() error {
	text, err := textfile.Read(p.File())
	isNew := errors.Is(err, fs.ErrNotExist)
	if isNew {
		text, err = []byte(patroniPage), nil
	}
	var doc *yaml.Node
	if err == nil {
		doc, err = yamlsyntax.First(p.File(), text)
	}
	if err != nil {
		return errFolder.Wrap(err, "%s cannot be changed", p.File())
	}
	field := func(name string) *yaml.Node { return valueOf(doc.Content[0], name, yaml.ScalarNode) }
	err = errors.Join(
		field("name").Encode(p.Name), field("network").Encode(p.Network), field("machines").Encode(p.Machines),
	)
	if isNew && len(p.Settings) > 0 {
		err = errors.Join(err, field("settings").Encode(p.Settings))
	}
	if isNew && len(p.Extra.Content) > 0 {
		*field("extra") = p.Extra
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := errors.Join(err, encoder.Encode(doc)); err != nil {
		return err
	}
	return replace(p.File(), out.Bytes(), 0o600)
}

// renameMember gives a member of the fleet's Patroni another name. The member keeps its private address.
func (f Fleet) renameMember(host, name string) error {
	p, exists := f.Patroni()
	address, isMember := p.Machines[host]
	if !exists || !isMember {
		return p.Err()
	}
	delete(p.Machines, host)
	p.Machines[name] = address
	return p.save()
}

// DropPatroni makes the fleet forget its Patroni. The secrets stay in the folder.
func (f Fleet) DropPatroni() error { return os.RemoveAll(patroniFile(f.Dir)) }
