// This file reads the settings of a cluster that the scripts of recipe patroni have installed.

package patroni

import (
	"bytes"
	"context"
	"errors"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// ReadSettings returns the cluster's description with all that its user has changed on the machines, so that the
// fleet's folder takes nothing back.
func (c Cluster) ReadSettings(ctx context.Context, secrets setup.PatroniSecrets) (setup.Patroni, error) {
	p := c.Patroni
	v := c.View(ctx, p.Hosts())
	if err := v.checkStandbys(p); err != nil {
		return p, ErrCluster.Because("the cluster must be healthy, but %v; nothing was changed", err)
	}
	p.Settings = map[string]string{}
	for name, value := range v.shared.PostgreSQL.Parameters {
		if valueOf(value) != defaultParameters[name] {
			p.Settings[name] = valueOf(value)
		}
	}
	for i, host := range p.Hosts() {
		out, err := c.ask(ctx, host, "file")
		var extra *yaml.Node
		if err == nil {
			extra, err = editsIn(decoded("file", out), p, secrets, host)
		}
		if err != nil {
			return p, ErrCluster.Because("%s: /etc/patroni/config.yml cannot be adopted: %v", host, err).
				Hinted("correct that, and repeat the command; nothing was changed")
		}
		if i > 0 && !isSame(&p.Extra, extra) {
			return p, ErrCluster.Because("/etc/patroni/config.yml differs between %s and %s", p.Hosts()[0], host).
				Hinted("give all machines the same file with the folder's install.sh update; nothing was changed")
		}
		p.Extra = *extra
	}
	return p, nil
}

// editsIn returns what a machine's configuration has beyond the one that this program would write.
func editsIn(file []byte, p setup.Patroni, secrets setup.PatroniSecrets, host string) (*yaml.Node, error) {
	data, err := pageOf(p, secrets, host)
	if err != nil {
		return nil, err
	}
	ours, err := parseMapping(data.render("config.yml"))
	if err != nil {
		return nil, err
	}
	theirs, err := parseMapping(file)
	if err != nil {
		return nil, err
	}
	// The cluster exists, so the first section has no effect. The second lists the members in any order.
	*fieldOf(ours, "bootstrap") = valueOf(fieldOf(theirs, "bootstrap"))
	if etcd := fieldOf(theirs, "etcd3"); etcd != nil {
		*fieldOf(fieldOf(ours, "etcd3"), "hosts") = valueOf(fieldOf(etcd, "hosts"))
	}
	extra := difference(ours, theirs)
	text, err := yaml.Marshal(extra)
	if err != nil {
		return nil, err
	}
	if bytes.Contains(text, []byte("password:")) || fieldOf(extra, "scope") != nil {
		return nil, errors.New("its name or its passwords are not those of the folder")
	}
	replaceAddress(extra, data.Address)
	return extra, nil
}

func replaceAddress(n *yaml.Node, address string) {
	if rest, found := strings.CutPrefix(n.Value, address); found && (rest == "" || rest[0] == ':') {
		n.Value, n.Style = ownAddress+rest, yaml.DoubleQuotedStyle
	}
	for _, below := range n.Content {
		replaceAddress(below, address)
	}
}
