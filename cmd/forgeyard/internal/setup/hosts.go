// This file generates each host's folder, with its certificates, configuration, systemd units, the binary and the install script.

package setup

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"maps"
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
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/shellword"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// HostFiles generates and reads the per-machine folders in the fleet's "hosts" directory.
type HostFiles struct{ fleet Fleet }

// HostFiles returns the manager of the hosts' folders.
func (f Fleet) HostFiles() HostFiles { return HostFiles{fleet: f} }

//go:embed templates
var templateFiles embed.FS

var templates = template.Must(template.New("").Funcs(template.FuncMap{
	"address": net.JoinHostPort,
	"ron":     strconv.Quote,
	"unit":    unitWord,
	"shell":   shellword.Quote,
}).ParseFS(templateFiles, "templates/*"))

// page is the data passed to the templates.
type page struct {
	Fleet
	Host, Label   string
	Listen        string // the address to listen on: the host's IP address, or all addresses if the host is given by name
	Daemon, Agent bool
	DeployHost    bool
	Trusted       bool
	Units         []Unit
	AgentFlags    []string
	Docker        dockerUse // Docker describes the agent whose unit is being rendered.
	Store         string    // the directory of a file:// artifact store
}

func (h HostFiles) page(host string) page {
	p := page{
		Fleet: h.fleet, Host: host, Label: Label(h.fleet.NameOf(host)), Listen: "0.0.0.0",
		Daemon: slices.Contains(h.fleet.Hosts, host), Agent: slices.Contains(h.fleet.Agents, host), DeployHost: slices.Contains(h.fleet.DeployHosts, host),
	}
	p.Trusted = h.fleet.Has(host, TrustedAgent)
	if net.ParseIP(host) != nil {
		p.Listen = host
	}
	for _, r := range Roles() {
		if h.fleet.Has(host, r) {
			p.Units = append(p.Units, r.Units()...)
		}
	}
	p.AgentFlags = slices.Concat(h.fleet.agentFlags["all"], h.fleet.agentFlags[host])
	p.Docker = h.dockerUseOf(host, Agent)
	return p
}

// Endpoints returns the comma-separated daemon addresses to which this machine's agents and host process connect. If the machine runs a daemon
// itself, the list may start with the loopback address. Loopback works even if DNS is down or the machine's name resolves to a NAT address.
func (p page) Endpoints() string {
	hosts := p.Hosts
	if p.Daemon && p.Listen != p.Host {
		hosts = append([]string{"127.0.0.1"}, hosts...)
	}
	var endpoints []string
	for _, host := range hosts {
		endpoints = append(endpoints, net.JoinHostPort(host, "7444"))
	}
	return strings.Join(endpoints, ",")
}

// MountUnits returns a systemd mount unit name for the artifact store's directory and for each of its
// parents, since any of them could be a mount point. systemd ignores units that do not exist.
func (p page) MountUnits() (units []string) {
	for dir := p.Store; dir != "/" && dir != "."; dir = filepath.Dir(dir) {
		var name strings.Builder
		for i, c := range []byte(dir[1:]) {
			switch {
			case c == '/':
				name.WriteByte('-')
			case c == '.' && i > 0, c == '_', c == ':', c >= '0' && c <= '9', c|0x20 >= 'a' && c|0x20 <= 'z':
				name.WriteByte(c)
			default:
				fmt.Fprintf(&name, `\x%02x`, c)
			}
		}
		units = append(units, name.String()+".mount")
	}
	return units
}

// Mounts returns the result of MountUnits as a space-separated list, for use in a systemd unit file.
func (p page) Mounts() string { return strings.Join(p.MountUnits(), " ") }

// unitWord quotes an argument of ExecStart.
func unitWord(s string) string {
	if s = strings.NewReplacer("%", "%%", "$", "$$").Replace(s); s == "" || strings.ContainsAny(s, " \t\n\"'\\;") {
		return strconv.Quote(s)
	}
	return s
}

func bracketed(host string) string { return strings.TrimSuffix(net.JoinHostPort(host, ""), ":") }

func render[P page | settingsPage](name string, p P) []byte {
	var out bytes.Buffer
	if err := templates.ExecuteTemplate(&out, name, p); err != nil {
		panic(err) // This can only be a bug, because the templates are embedded in the program.
	}
	return out.Bytes()
}

// Label returns the name that identifies a host in status tables and agent certificates.
func Label(host string) string {
	return strings.Trim(strings.ToLower(strings.ReplaceAll(host[:min(len(host), config.MaxLabel)], ":", "-")), "-.")
}

func isLocal(host string) bool {
	return strings.HasPrefix(host, "/") || config.Loopback(net.JoinHostPort(host, "1"))
}

func settingsFile(dir string) string { return filepath.Join(dir, "settings.ron") }

// settingsOf renders settings.ron for one daemon, and validates the result. An error names the line in settings.ron.
func (h HostFiles) settingsOf(p page) (text []byte, cfg config.Config, err error) {
	if text, err = textfile.Read(settingsFile(h.fleet.Dir)); err != nil {
		return nil, cfg, errFolder.Wrap(err, "")
	}
	var seeds string
	for _, other := range h.fleet.Hosts {
		if other != p.Host {
			seeds += `"` + net.JoinHostPort(other, "7443") + `", `
		}
	}
	filled := strings.NewReplacer("${NAME}", p.Label, "${HOST}", bracketed(p.Host), "${LISTEN}", bracketed(p.Listen), "${SEEDS}", seeds).
		Replace(string(userinput.Text(text)))
	trial := filepath.Join(h.fleet.HostDir(p.Host), "settings.ron")
	if err := replace(trial, []byte(filled), 0o600); err != nil {
		return nil, cfg, err
	}
	defer os.Remove(trial)
	loaded, err := config.Load(config.Options{File: trial})
	if err != nil {
		return nil, cfg, errFolder.Because("%s", strings.ReplaceAll(err.Error(), trial, settingsFile(h.fleet.Dir))).
			Hinted("correct settings.ron; no machine was changed")
	}
	return []byte(filled), loaded.Config, nil
}

// writeHosts brings every host's folder, and the operator's list of endpoints, up to date.
func (h HostFiles) writeHosts() error {
	ca, err := pki.LoadAuthority(pkiDir(h.fleet.Dir))
	if err != nil {
		return err
	}
	for _, host := range h.fleet.Machines() {
		if err := h.writeHost(ca, host); err != nil {
			return err
		}
	}
	return errors.Join(
		replace(filepath.Join(h.fleet.Dir, "admin", pki.CAFile), ca.BundlePEM(), 0o600),
		replace(filepath.Join(h.fleet.Dir, "env"), render("env", h.page("")), 0o600),
		replace(filepath.Join(h.fleet.Dir, "install.sh"), render("install-all.sh", page{}), 0o700),
	)
}

func (h HostFiles) writeHost(ca *pki.Authority, host string) error {
	if err := h.nameNewMachine(host); err != nil {
		return err
	}
	dir, p := h.fleet.HostDir(host), h.page(host)
	manifest, generated := h.standardFiles(host), map[string][]byte{}
	for _, r := range Roles() {
		if !h.fleet.Has(host, r) {
			continue
		}
		if err := h.writeKeys(ca, host, r); err != nil {
			return err
		}
		files, err := h.ownFiles(r)
		if r == Agent {
			h.withholdSecrets(host, files)
		}
		if err == nil && r == Daemon {
			err = h.addDaemonFiles(&p, files)
		}
		if err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(files)) {
			file := File{r.user(), 0o600, r.Units()[0], r.folder() + "/extra/" + name, "/etc/" + r.user() + "/" + name}
			if i := slices.IndexFunc(manifest, func(m File) bool { return m.Path == file.Path }); i >= 0 {
				file = manifest[i]
			} else {
				manifest = append(manifest, file)
			}
			if file.Unit == NoUnit {
				return errFolder.Because("files/%s/%s would replace a key or certificate of the fleet; give it another name", r.folder(), name)
			}
			generated[file.Source] = files[name]
		}
		for _, unit := range r.Units() {
			if unit == TrustedUnit {
				generated[string(unit)] = h.trustedUnit(p)
			} else {
				generated[string(unit)] = render(string(unit), p)
			}
		}
	}
	if p.DeployHost {
		for _, file := range h.fleet.keeperFiles() {
			manifest, generated[file.Source] = append(manifest, file.File), file.content
		}
	}
	return errors.Join(
		writeGenerated(dir, generated), writeManifest(dir, manifest), h.linkBinary(dir),
		replace(filepath.Join(dir, markFile), fmt.Appendf(nil, "%s of cluster %s\n", h.fleet.NameOf(host), ca.Cluster()), 0o600),
		replace(filepath.Join(dir, "install.sh"), render("install.sh", p), 0o700),
	)
}

// addDaemonFiles adds a daemon's configuration and database logins to files, and records the artifact store's directory in p.
func (h HostFiles) addDaemonFiles(p *page, files map[string][]byte) (err error) {
	var cfg config.Config
	if files["forgeyard.ron"], cfg, err = h.settingsOf(*p); err != nil {
		return err
	}
	p.Store = directoryOf(cfg.CAS.URL)
	if files["environment"] == nil {
		files["environment"] = render("environment", *p)
	}
	for _, role := range []string{"owner", "app"} {
		logins, err := databaseFiles(h.fleet.Dir, role)
		if err != nil {
			return err
		}
		maps.Copy(files, logins)
	}
	return nil
}

// writeKeys issues any missing certificates for role r (such as daemon or agent) on a machine. It also
// rewrites that role's file of trusted certificate authorities.
func (h HostFiles) writeKeys(ca *pki.Authority, host string, r Role) error {
	dir := filepath.Dir(h.fleet.Certificates().File(host, r))
	subject := pki.Subject{Cluster: ca.Cluster(), Kind: r.Kind(), ID: r.ID(h.fleet.NameOf(host))}
	if r == Daemon {
		subject = pki.Node(ca.Cluster(), cluster.NewNodeID())
	}
	if err := errors.Join(issueMissing(ca, h.fleet.Dir, dir, subject, h.fleet.Certificates().validity(host, machineDays)),
		replace(filepath.Join(dir, pki.CAFile), ca.BundlePEM(), 0o600)); err != nil || r != Daemon {
		return err
	}
	if !exists(filepath.Join(dir, "api.crt")) {
		issued, err := pki.IssueAPI(pkiDir(h.fleet.Dir), []string{host}, h.fleet.Certificates().validity(host, apiDays))
		if err != nil {
			return err
		}
		if _, _, err := issued.Write(dir, "api"); err != nil {
			return err
		}
	}
	publicKey, err := textfile.Read(filepath.Join(h.fleet.Dir, "token", token.PublicFile))
	if err != nil {
		return err
	}
	return errors.Join(replace(filepath.Join(dir, token.PublicFile), publicKey, 0o600), h.fleet.SecretKeys().copyTo(dir))
}

// writeGenerated writes generated files into a host's folder. It keeps files that were edited there, and deletes those
// that are no longer generated.
func writeGenerated(dir string, files map[string][]byte) (err error) {
	record := readDigests(filepath.Join(dir, generatedFile))
	for name, content := range files {
		have, missing := os.ReadFile(filepath.Join(dir, name))
		if missing != nil || Digest(have) == record[name] || bytes.Equal(have, content) {
			err, record[name] = errors.Join(err, replace(filepath.Join(dir, name), content, 0o600)), Digest(content)
		}
	}
	for name := range record {
		if _, wanted := files[name]; !wanted && strings.Contains(name, "/extra/") {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, name)))
			delete(record, name)
		}
	}
	return errors.Join(err, record.write(filepath.Join(dir, generatedFile)))
}

// Image is the path of the binary that a new host gets.
func (h HostFiles) Image() string { return filepath.Join(h.fleet.Dir, "bin", "forgeyard") }

// SetImage sets the Forgeyard binary that is installed on new machines.
func (h HostFiles) SetImage(content []byte) error {
	err := replace(h.Image(), content, 0o700)
	for _, host := range h.fleet.Machines() {
		err = errors.Join(err, os.RemoveAll(filepath.Join(h.fleet.HostDir(host), "forgeyard")), h.linkBinary(h.fleet.HostDir(host)))
	}
	return err
}

func (h HostFiles) linkBinary(hostDir string) error {
	own := filepath.Join(hostDir, "forgeyard")
	if exists(own) || os.Link(h.Image(), own) == nil {
		return nil
	}
	content, err := os.ReadFile(h.Image())
	if err != nil {
		return err
	}
	return replace(own, content, 0o700)
}
