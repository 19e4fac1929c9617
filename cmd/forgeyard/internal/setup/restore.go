// The folder of a fleet that is being restored: its new machines and identities, and the record of the restore's progress.

package setup

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// progressName is in the folder from the confirmation of a restore to its end.
const progressName = "restore.json"

// Progress is what a repeated restore must know.
type Progress struct {
	Snapshot    model.FleetSnapshot   `json:"snapshot"`
	Replaced    map[string]string     `json:"replaced,omitempty"` // the new name of a machine by its old one; "": it has left the fleet
	Empty       []string              `json:"empty,omitempty"`    // the machines on which nothing was installed
	Revocations []model.RevokeRequest `json:"revocations"`        // of the certificates that were replaced
	Ticket      *firststart.Restoring `json:"ticket,omitempty"`   // until the daemons run
	Database    string                `json:"database"`           // that was found empty
	Loaded      bool                  `json:"loaded"`             // the database has the dump
}

// ReadProgress returns the zero Progress if no restore is under way in the folder.
func ReadProgress(dir string) (p Progress, err error) {
	text, err := os.ReadFile(filepath.Join(dir, progressName))
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err := cmp.Or(err, json.Unmarshal(text, &p)); err != nil {
		return p, errFolder.Wrap(err, "%s cannot be read", filepath.Join(dir, progressName))
	}
	return p, nil
}

// SaveProgress records a restore's progress.
func (f Fleet) SaveProgress(p Progress) error {
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return replace(filepath.Join(f.Dir, progressName), text, 0o600)
}

// EndRestore deletes the record of the progress, and the ticket with the snapshot's state.
func (f Fleet) EndRestore() error {
	return cmp.Or(firststart.Remove(filepath.Join(f.HostDir(f.Hosts[0]), "daemon")), os.RemoveAll(filepath.Join(f.Dir, progressName)))
}

// refuseHalfRestored keeps other commands from creating a new cluster in the database into which a dump is to be loaded.
func refuseHalfRestored(dir string) error {
	p, err := ReadProgress(dir)
	if p.Ticket != nil {
		return errFolder.Because("the restore into %s has not finished", dir).
			Hinted("repeat forgeyard fleet restore; to give it up, delete this folder, and go back to %s.before-* if there is one", dir)
	}
	return err
}

// Unpack makes dir the folder that a snapshot holds.
func (r Recovery) Unpack(s fleetbackup.Snapshot, dir string) (Fleet, error) {
	f := Fleet{Dir: dir}
	image, err := os.ReadFile(s.Binary)
	if err := cmp.Or(err, os.RemoveAll(dir), r.unpack(s.Folder, dir)); err != nil {
		return f, err
	}
	if err := cmp.Or(f.SetImage(image), f.addSecretKeys(s.SecretKeys)); err != nil {
		return f, err
	}
	if err := f.keepDropped(); err != nil {
		return f, err
	}
	return Open(dir)
}

// keepDropped puts the machines back that were deleted from fleet.yaml but not removed, because no folder with them can be applied.
func (f Fleet) keepDropped() error {
	if err := f.readDescription(); err != nil || f.Dropped() == nil {
		return err
	}
	lists := map[Role]*[]string{Daemon: &f.Hosts, Agent: &f.Agents, TrustedAgent: &f.TrustedAgents, DeployHost: &f.DeployHosts}
	for _, host := range f.Dropped() {
		for _, r := range f.Installed(host) {
			*lists[r] = append(*lists[r], host)
		}
	}
	return f.Describe()
}

// SuccessorNotes says what may not fit a new machine that takes a host's place.
func (f Fleet) SuccessorNotes(host string) []string {
	if address := f.privateAddresses[host]; address != "" && address != localAddress {
		return []string{"it needs the address " + address + ", or another entry under private_addresses in fleet.yaml"}
	}
	return nil
}

// addSecretKeys adds the keys of a rotation that began after the archive was made. They come first, as they will have on the daemons.
func (f Fleet) addSecretKeys(daemons []byte) error {
	have, err := os.ReadFile(f.SecretKeys())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var added []byte
	known, err := secret.KeyIDs(have)
	for line := range bytes.Lines(daemons) {
		if ids, _ := secret.KeyIDs(line); len(ids) == 1 && !slices.Contains(known, ids[0]) {
			added, known = append(added, line...), append(known, ids[0])
		}
	}
	if err != nil || added == nil {
		return err
	}
	return replace(f.SecretKeys(), slices.Concat([]byte(keysHeading), added, bytes.TrimPrefix(userinput.Text(have), []byte(keysHeading))), 0o600)
}

// Holds reports whether dir is a folder of the recovery file's fleet.
func (r Recovery) Holds(dir string) bool {
	ca, err := pki.LoadAuthority(pkiDir(dir))
	return err == nil && ca.Cluster() == r.Cluster
}

// Retire deletes a machine's certificates for some roles, so that the next Open issues new ones, and notes the old ones for revocation.
func (f Fleet) Retire(p *Progress, host string, roles ...Role) error {
	for _, r := range roles {
		request, err := f.Revocation(host, r, "forgeyard fleet restore")
		if err := cmp.Or(err, os.Remove(f.Certificate(host, r)), os.Remove(pki.KeyFileOf(f.Certificate(host, r)))); err != nil {
			return err
		}
		if len(request.Certificates) > 0 {
			p.Revocations = append(p.Revocations, request)
		}
	}
	return nil
}

// Rename gives a machine another name in fleet.yaml, and deletes its folder. Without a new name the machine leaves the fleet.
func (f Fleet) Rename(host, name string) error {
	if name == "" {
		return f.Forget(host)
	}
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
	if err := cmp.Or(err, os.RemoveAll(f.HostDir(host)), f.readDescription()); err != nil || !hadAddress {
		return err
	}
	return f.giveLocalAddress()
}

// Refound makes the first daemon the one that gets the ticket of a restore.
func (f Fleet) Refound() error {
	text, err := json.Marshal(founder{Host: f.Hosts[0]})
	if err != nil {
		return err
	}
	return replace(filepath.Join(f.Dir, "founder.json"), append(text, '\n'), 0o600)
}
