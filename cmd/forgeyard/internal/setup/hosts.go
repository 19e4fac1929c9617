// A host's folder: certificates, configuration, systemd units, the binary and the script that installs them.

package setup

import (
	"bytes"
	"embed"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/template"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

//go:embed templates
var templateFiles embed.FS

var templates = template.Must(template.New("").Funcs(template.FuncMap{
	"address": net.JoinHostPort,
	"ron":     strconv.Quote,
	"shell":   func(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" },
}).ParseFS(templateFiles, "templates/*"))

// page is what the templates know.
type page struct {
	Fleet
	Machines      []string
	Voters        int
	Host, Label   string
	Listen        string // the host's address; all addresses when the host is a name
	Daemon, Agent bool
	DeployHost    bool
}

func (f Fleet) page(host string) page {
	p := page{
		Fleet: f, Machines: f.machines(), Voters: f.voters(), Host: host, Label: label(host), Listen: "0.0.0.0",
		Daemon: slices.Contains(f.Hosts, host), Agent: slices.Contains(f.Agents, host), DeployHost: slices.Contains(f.DeployHosts, host),
	}
	if net.ParseIP(host) != nil {
		p.Listen = host
	}
	return p
}

func render(name string, p page) []byte {
	var out bytes.Buffer
	if err := templates.ExecuteTemplate(&out, name, p); err != nil {
		panic(err) // the templates are part of the program
	}
	return out.Bytes()
}

// label names a host in status tables and agent certificates.
func label(host string) string {
	return strings.Trim(strings.ToLower(strings.ReplaceAll(host[:min(len(host), config.MaxLabel)], ":", "-")), "-.")
}

func isLocal(host string) bool {
	return strings.HasPrefix(host, "/") || config.Loopback(net.JoinHostPort(host, "1"))
}

func (f Fleet) hostDir(host string) string { return filepath.Join(f.Dir, "hosts", host) }

// writeHost returns the id of the host's daemon; zero when it runs none.
func (f Fleet) writeHost(ca *pki.Authority, db *database, host string) (node fsm.NodeID, err error) {
	dir, p := f.hostDir(host), f.page(host)
	if err := errors.Join(replace(filepath.Join(dir, "install.sh"), render("install.sh", p), 0o700), f.placeBinary(dir)); err != nil {
		return node, err
	}
	if p.Agent {
		if _, err := certificate(ca, f.Dir, filepath.Join(dir, "agent"), pki.Subject{Cluster: ca.Cluster(), Kind: pki.KindAgent, ID: p.Label}); err != nil {
			return node, err
		}
		if err := create(filepath.Join(dir, "forgeyard-agent.service"), render("forgeyard-agent.service", p)); err != nil {
			return node, err
		}
	}
	if p.DeployHost {
		if _, err := certificate(ca, f.Dir, filepath.Join(dir, "host"), pki.Subject{Cluster: ca.Cluster(), Kind: pki.KindHost, ID: p.Label}); err != nil {
			return node, err
		}
		for _, unit := range []string{"forgeyard-keeper.service", "forgeyard-host.service"} {
			if err := create(filepath.Join(dir, unit), render(unit, p)); err != nil {
				return node, err
			}
		}
	}
	if !p.Daemon {
		return node, nil
	}
	daemon := filepath.Join(dir, "daemon")
	subject, err := certificate(ca, f.Dir, daemon, pki.Node(ca.Cluster(), cluster.NewNodeID()))
	if err != nil {
		return node, err
	}
	if !exists(filepath.Join(daemon, "api.crt")) {
		issued, err := pki.IssueAPI(pkiDir(f.Dir), []string{host}, pki.Validity{})
		if err != nil {
			return node, err
		}
		if _, _, err := issued.Write(daemon, "api"); err != nil {
			return node, err
		}
	}
	publicKey, err := os.ReadFile(filepath.Join(f.Dir, "token", token.PublicFile))
	if err != nil {
		return node, err
	}
	node, _ = subject.NodeID() // it was made by pki.Node
	return node, errors.Join(
		create(filepath.Join(dir, "forgeyard.service"), render("forgeyard.service", p)),
		create(filepath.Join(daemon, "forgeyard.ron"), render("forgeyard.ron", p)),
		create(filepath.Join(daemon, "environment"), render("environment", p)),
		create(filepath.Join(daemon, token.PublicFile), publicKey),
		create(filepath.Join(daemon, "postgres-owner.url"), []byte(db.owner+"\n")),
		create(filepath.Join(daemon, "postgres-app.url"), []byte(db.app+"\n")),
	)
}

// placeBinary copies the binary once and links it into each host's folder.
func (f Fleet) placeBinary(hostDir string) error {
	shared, own := filepath.Join(f.Dir, "bin", "forgeyard"), filepath.Join(hostDir, "forgeyard")
	if exists(own) {
		return nil
	}
	content, err := os.ReadFile(f.Binary)
	if err != nil {
		return err
	}
	if have, _ := os.ReadFile(shared); !bytes.Equal(have, content) { // a missing file differs too
		if err := replace(shared, content, 0o700); err != nil {
			return err
		}
	}
	if os.Link(shared, own) != nil {
		return replace(own, content, 0o700)
	}
	return nil
}
