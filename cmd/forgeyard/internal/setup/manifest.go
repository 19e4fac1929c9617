// This file implements the manifest of the files generated for a machine. It records where each file
// is installed, and a digest to detect manual edits.

package setup

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Unit is a systemd unit of a host.
type Unit string

// These are the systemd units that Forgeyard installs.
const (
	DaemonUnit  Unit = "forgeyard.service"
	AgentUnit   Unit = "forgeyard-agent.service"
	TrustedUnit Unit = "forgeyard-trusted.service"
	KeeperUnit  Unit = "forgeyard-keeper.service"
	LinkUnit    Unit = "forgeyard-host.service"

	NoUnit Unit = "-" // NoUnit marks a file that is reloaded without a restart.
)

// Units returns the systemd units that a machine with role r runs, in start order.
func (r Role) Units() []Unit {
	return map[Role][]Unit{Daemon: {DaemonUnit}, Agent: {AgentUnit}, TrustedAgent: {TrustedUnit}, DeployHost: {KeeperUnit, LinkUnit}}[r]
}

// MainUnit returns the systemd unit that connects a machine of this kind (daemon, agent or host) to
// the fleet. This is the unit to restart after a change.
func (r Role) MainUnit() Unit { return r.Units()[len(r.Units())-1] }

// user returns the system user that runs the role. The role's directory in /etc has the same name.
func (r Role) user() string {
	return map[Role]string{Daemon: "forgeyard", Agent: "forgeyard-agent", TrustedAgent: "forgeyard-trusted", DeployHost: "forgeyard-host"}[r]
}

// File is one entry in the manifest of files to install on a machine.
type File struct {
	Owner  string
	Mode   fs.FileMode
	Unit   Unit   // Unit is the systemd unit that must restart when the file changes.
	Source string // Source is the path in the host's folder.
	Path   string // Path is the path on the host.
}

// These are the bookkeeping files in a host's folder.
const (
	manifestFile = "manifest"
	markFile     = "owner"
	// generatedFile lists the digests of the files as they were generated, before any manual edits. It is keyed by each file's Source.
	generatedFile = "generated"
	// releasedFile lists the digests of the files that an older Forgeyard version installed, keyed by each
	// file's Path. It is needed because that version did not record the digests on the machine itself.
	releasedFile = "released"
)

// standardFiles lists the files that a host gets because of its roles. A CA certificate comes before the certificates that it has issued.
func (h HostFiles) standardFiles(host string) (files []File) {
	for _, r := range Roles() {
		if !h.fleet.Has(host, r) {
			continue
		}
		add := func(unit Unit, dir string, names ...string) {
			for _, name := range names {
				files = append(files, File{r.user(), 0o600, unit, r.folder() + "/" + name, dir + "/" + name})
			}
		}
		etc, identity := "/etc/"+r.user(), "/etc/"+r.user()
		if r == Daemon {
			identity = "/var/lib/forgeyard/identity"
			add(DaemonUnit, etc, "forgeyard.ron", "environment", "postgres-owner.url", "postgres-app.url")
			add(NoUnit, etc, "api.key", "api.crt")
			add(NoUnit, etc+"/token-keys", token.PublicFile)
			if h.fleet.SecretKeys().Exist() {
				add(NoUnit, identity, secretKeysFile)
			}
		}
		add(NoUnit, identity, pki.CAFile, string(r.Kind())+".key", string(r.Kind())+".crt")
		for _, unit := range r.Units() {
			files = append(files, File{"root", 0o644, unit, string(unit), "/etc/systemd/system/" + string(unit)})
		}
	}
	return files
}

var plainPath = regexp.MustCompile(`^[\w.@+-]+(/[\w.@+-]+)?$`)

// ownFiles reads the operator's extra files in files/daemon or files/agent, and returns them by relative path.
func (h HostFiles) ownFiles(r Role) (map[string][]byte, error) {
	dir, files := filepath.Join(h.fleet.Dir, "files", r.folder()), map[string][]byte{}
	if !exists(dir) || r == DeployHost {
		return files, nil
	}
	return files, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasPrefix(entry.Name(), ".") || strings.HasSuffix(name, "~") {
			return err
		}
		if !plainPath.MatchString(name) {
			return errFolder.Because("%s: the file's name may contain only letters, digits and . _ -, and the file may be at most one folder deep",
				filepath.Join(dir, name))
		}
		files[name], err = os.ReadFile(filepath.Join(dir, name))
		return err
	})
}

func writeManifest(dir string, files []File) error {
	var text []byte
	for _, file := range files {
		text = fmt.Appendf(text, "%s %o %s %s %s\n", file.Owner, file.Mode, file.Unit, file.Source, file.Path)
	}
	return replace(filepath.Join(dir, manifestFile), text, 0o600)
}

// Manifest lists the files that the fleet folder installs on a machine, with their owners, modes and paths.
func (h HostFiles) Manifest(host string) (files []File, err error) {
	text, err := os.ReadFile(filepath.Join(h.fleet.HostDir(host), manifestFile))
	for line := range strings.Lines(string(text)) {
		var file File
		if _, err := fmt.Sscanf(line, "%s %o %s %s %s", &file.Owner, &file.Mode, &file.Unit, &file.Source, &file.Path); err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, err
}

// Digests has the SHA-256 of files, by name.
type Digests map[string]string

// Digest is the SHA-256 of a file's content, as sha256sum prints it.
func Digest(content []byte) string { return fmt.Sprintf("%x", sha256.Sum256(content)) }

// readDigests reads a file of digests. The result is empty if the file is missing.
func readDigests(path string) Digests {
	text, _ := os.ReadFile(path)
	d := Digests{}
	for line := range strings.Lines(string(text)) {
		digest, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		d[name] = digest
	}
	return d
}

func (d Digests) write(path string) error {
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(d)) {
		text = fmt.Appendf(text, "%s %s\n", d[name], name)
	}
	return replace(path, text, 0o600)
}

// Owner returns the marker that identifies a host and its cluster. install.sh stores it on the machine, and refuses a
// machine with a different marker.
func (h HostFiles) Owner(host string) string {
	text, _ := os.ReadFile(filepath.Join(h.fleet.HostDir(host), markFile)) // The error is ignored, because Open has written this file.
	return strings.TrimSpace(string(text))
}

// Released returns the digests of the files that an older Forgeyard version's install script put on a host, keyed by path.
func (h HostFiles) Released(host string) Digests {
	return readDigests(filepath.Join(h.fleet.HostDir(host), releasedFile))
}

// Overrides lists the generated files in a host's folder that somebody has edited. Forgeyard no longer regenerates those files.
func (h HostFiles) Overrides(host string) (paths []string) {
	generated := readDigests(filepath.Join(h.fleet.HostDir(host), generatedFile))
	for _, file := range h.standardFiles(host) {
		if file.Unit == NoUnit {
			continue
		}
		path := filepath.Join(h.fleet.HostDir(host), file.Source)
		if text, err := os.ReadFile(path); err == nil && Digest(text) != generated[file.Source] {
			paths = append(paths, path)
		}
	}
	return paths
}
