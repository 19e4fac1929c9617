// This file generates the files of etcd, Patroni and HAProxy for one machine.

package patroni

import (
	"archive/tar"
	"bytes"
	"embed"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"text/template"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	services "github.com/forgeyard/forgeyard/roles/service/model"
)

//go:embed templates
var templateFiles embed.FS

var templates = template.Must(
	template.New("").Funcs(template.FuncMap{"join": strings.Join}).ParseFS(templateFiles, "templates/*"))

// ownAddress stands for each machine's private address in the user's extra settings.
const ownAddress = "@ADDRESS@"

// page is the data passed to the templates.
type page struct {
	Name, Address string
	Addresses     []string
	Secrets       setup.PatroniSecrets
	Shared        string // Shared is the JSON of the settings with which a new cluster begins.
	Joins         bool
	// AdmitsOnlyMembers is false for an adopted cluster, in which a successor has the address of the lost machine.
	AdmitsOnlyMembers bool
}

func (page) LocalAddress() string { return services.LocalAddress }
func (page) ProxyPort() int       { return setup.ProxyPort }

func (p page) render(name string) []byte {
	var out bytes.Buffer
	if err := templates.ExecuteTemplate(&out, name, p); err != nil {
		panic(err) // This can only be a bug, because the templates are embedded in the program.
	}
	return out.Bytes()
}

func pageOf(p setup.Patroni, secrets setup.PatroniSecrets, host string) (page, error) {
	first, err := json.Marshal(firstSettings(p))
	return page{
		Name: p.Name, Address: p.Machines[host].String(), Addresses: p.Addresses(), Secrets: secrets,
		Shared: string(first), AdmitsOnlyMembers: p.Network.IsValid(),
	}, err
}

// archiveFor returns a machine's files as the script's verb configure reads them. A host that is no member gets
// only those of HAProxy.
func archiveFor(p setup.Patroni, host string) ([]byte, error) {
	authority, err := p.AuthorityCertificate()
	if err != nil {
		return nil, err
	}
	secrets, err := p.Secrets()
	if err != nil {
		return nil, err
	}
	data, err := pageOf(p, secrets, host)
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{"ca.crt": authority}
	for _, name := range []string{"haproxy.cfg", "forgeyard-haproxy.service"} {
		files[name] = data.render(name)
	}
	if _, isMember := p.Machines[host]; isMember {
		files["server.pem"], files["restart.conf"] = []byte(secrets.Server), data.render("restart.conf")
		files["renew-slot.sh"] = data.render("renew-slot.sh")
		if files["config.yml"], err = data.configuration(p.Extra); err != nil {
			return nil, err
		}
	}
	var out bytes.Buffer
	archive := tar.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		header := tar.Header{Name: name, Mode: 0o600, Size: int64(len(files[name]))}
		if err := archive.WriteHeader(&header); err != nil {
			return nil, err
		}
		if _, err := archive.Write(files[name]); err != nil {
			return nil, err
		}
	}
	err = archive.Close()
	return out.Bytes(), err
}

// configuration returns Patroni's own file, with the user's extra settings.
func (p page) configuration(extra yaml.Node) ([]byte, error) {
	const heading = "# forgeyard fleet apply replaces this file. Edit postgres/patroni.yaml in the fleet's folder.\n\n"
	text := p.render("config.yml")
	if len(extra.Content) == 0 {
		return append([]byte(heading), text...), nil
	}
	top, err := parseMapping(text)
	if err != nil {
		return nil, err
	}
	merge(top, &extra)
	text, err = yaml.Marshal(top)
	return append([]byte(heading), bytes.ReplaceAll(text, []byte(ownAddress), []byte(p.Address))...), err
}

func parseMapping(text []byte) (*yaml.Node, error) {
	doc, err := yamlsyntax.First("config.yml", text)
	if err != nil {
		return nil, err
	}
	if len(doc.Content) == 0 || doc.Content[0].Kind != yaml.MappingNode {
		return nil, errors.New("it has no names and values")
	}
	return doc.Content[0], nil
}

func fieldOf(mapping *yaml.Node, name string) *yaml.Node {
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == name {
			return pair[1]
		}
	}
	return nil
}

// merge adds the fields of one mapping to another. It merges nested mappings, and replaces all other values.
func merge(into, extra *yaml.Node) {
	for pair := range slices.Chunk(extra.Content, 2) {
		switch have := fieldOf(into, pair[0].Value); {
		case have == nil:
			into.Content = append(into.Content, pair...)
		case have.Kind == yaml.MappingNode && pair[1].Kind == yaml.MappingNode:
			merge(have, pair[1])
		default:
			*have = *pair[1]
		}
	}
}

// difference returns the fields that merge must add to base, so that it has all those of edited.
func difference(base, edited *yaml.Node) *yaml.Node {
	extra := &yaml.Node{Kind: yaml.MappingNode}
	for pair := range slices.Chunk(edited.Content, 2) {
		switch have := fieldOf(base, pair[0].Value); {
		case have != nil && have.Kind == yaml.MappingNode && pair[1].Kind == yaml.MappingNode:
			if below := difference(have, pair[1]); len(below.Content) > 0 {
				extra.Content = append(extra.Content, pair[0], below)
			}
		case have == nil || !isSame(have, pair[1]):
			extra.Content = append(extra.Content, pair...)
		}
	}
	return extra
}

func isSame(a, b *yaml.Node) bool {
	return a.Kind == b.Kind && a.Value == b.Value && slices.EqualFunc(a.Content, b.Content, isSame)
}
