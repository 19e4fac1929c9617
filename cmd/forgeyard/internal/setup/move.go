// This file changes a machine's address. The machine keeps its name in the fleet, and therefore its certificates, labels
// and the environments whose data it holds.

package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/pki"
)

// nameFile stores a machine's name in its folder if the name differs from the address.
const nameFile = "name"

// NameOf returns the name under which the fleet knows a machine: usually the address with which it was installed.
func (f Fleet) NameOf(host string) string {
	// If the file cannot be read, use the address as the name. Should that be wrong, the check of the machine's recorded owner rejects it.
	name, _ := os.ReadFile(filepath.Join(f.HostDir(host), nameFile))
	return cmp.Or(strings.TrimSpace(string(name)), host)
}

// nameNewMachine gives a new machine a unique name, which is normally its address. Another machine may have that name
// already, because machines keep their names when their address changes. In that case a numeric suffix is added.
func (h HostFiles) nameNewMachine(host string) error {
	if exists(h.fleet.HostDir(host)) {
		return nil
	}
	name := host
	taken := func(other string) bool { return other != host && h.fleet.NameOf(other) == name }
	for n := 2; slices.ContainsFunc(h.fleet.Machines(), taken); n++ {
		name = fmt.Sprintf("%.50s-%d", host, n)
	}
	if name == host {
		return nil
	}
	return create(filepath.Join(h.fleet.HostDir(host), nameFile), []byte(name+"\n"))
}

// Move changes a machine's address in the fleet's folder. It is idempotent, and works even if fleet.yaml already
// has the new address. The caller must first use a Draft to verify that the new address reaches the same machine.
func Move(f Fleet, from, to string) error {
	old, listed := f.HostDir(from), f.Machines()
	switch known := len(f.Installed(from)) > 0; {
	case !known && exists(filepath.Join(f.HostDir(to), nameFile)):
		return nil
	case !known:
		return errFolder.Because("the fleet has no machine %q; it has %s", from, strings.Join(listed, ", ")).Hinted("write OLD=NEW")
	case slices.Contains(listed, from) && slices.Contains(listed, to):
		return errFolder.Because("fleet.yaml lists both the old address %s and the new address %s", from, to).Hinted("give each machine one address there")
	}
	if err := create(filepath.Join(old, nameFile), []byte(from+"\n")); err != nil {
		return err
	}
	if err := f.Certificates().dropAPICertificate(from); err != nil {
		return err
	}
	if err := f.Tickets().renameFounder(from, to); err != nil {
		return err
	}
	if err := f.renameInDescription(from, to); err != nil {
		return err
	}
	// A host folder for the new address may already exist, so remove it. Open generates one if the
	// operator edited fleet.yaml before running this command.
	if err := os.RemoveAll(f.HostDir(to)); err != nil {
		return err
	}
	return os.Rename(old, f.HostDir(to))
}

// FilesThatName lists the operator's files that mention an address. Move does not change them.
func FilesThatName(f Fleet, address string) []string {
	word := regexp.MustCompile(`[^\w.-]` + regexp.QuoteMeta(address) + `[^\w.-]`)
	files := append(f.HostFiles().Overrides(address), settingsFile(f.Dir), ownerFile(f.Dir), appFile(f.Dir))
	return slices.DeleteFunc(files, func(file string) bool {
		text, _ := os.ReadFile(file) // The error is ignored, because Open has already read this file.
		return !word.Match(text)
	})
}

// dropAPICertificate deletes a host's API certificate, so that the next Open issues one for the new address. It keeps a certificate from the user's own CA.
func (certs Certificates) dropAPICertificate(host string) error {
	file := filepath.Join(certs.fleet.HostDir(host), Daemon.folder(), "api.crt")
	if _, _, ours := certs.readAPICertificate(file); !ours {
		return nil
	}
	if err := os.RemoveAll(pki.KeyFileOf(file)); err != nil {
		return err
	}
	return os.Remove(file)
}

// Draft copies the fleet's folder to a temporary directory, and applies change to the copy. A command can
// then be planned without modifying the real folder. The caller must call discard, even after an error.
func Draft(f Fleet, change func(Fleet) error) (draft Fleet, discard func(), err error) {
	draft = f
	draft.Dir, err = os.MkdirTemp(f.Dir, ".draft-") // Create the copy inside the fleet's folder, so that private keys never leave it.
	dir := draft.Dir
	discard = func() { _ = os.RemoveAll(dir) } // The error is ignored, because a leftover draft folder is never installed or archived.
	if err != nil {
		return draft, discard, errFolder.Wrap(err, "")
	}
	if err := copyFolder(f, draft); err != nil {
		return draft, discard, errFolder.Wrap(err, "")
	}
	if err := change(draft); err != nil {
		return draft, discard, err
	}
	draft, err = Open(dir)
	return draft, discard, err
}

// copyFolder copies a fleet folder for use in planning. The copy has an empty file in place of the Forgeyard binary, which planning never reads.
func copyFolder(from, to Fleet) error {
	names, err := archivedFiles(os.DirFS(from.Dir), ".")
	if err != nil {
		return err
	}
	for _, name := range append(names, recoveryName, historyName) {
		content, err := os.ReadFile(filepath.Join(from.Dir, name))
		if err == nil {
			err = replace(filepath.Join(to.Dir, name), content, 0o600)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return create(to.HostFiles().Image(), nil)
}
