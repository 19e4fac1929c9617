// This file keeps the progress of forgeyard fleet grow and fleet replace. Until its switch, a growth changes only
// the folder growth, so giving it up leaves the fleet's folder as it was.

package setup

import (
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// Growth is the progress of a move of the fleet's database and store. Its JSON is stored.
type Growth struct {
	Machines []string `json:"machines"` // Machines lists those that join the server.
	Store    string   `json:"store"`    // Store is the new cas.url, if that changes.
	// Database identifies the database that was found empty, and so may be emptied again.
	Database string `json:"database,omitempty"`
	// Copied is set once the stopped daemon's data has been copied. From then on the copy counts.
	Copied bool            `json:"copied,omitempty"`
	From   model.StoreSite `json:"from,omitzero"`
	To     model.StoreSite `json:"to,omitzero"`
}

// Replacement is what the successor of a lost machine takes over. Its JSON is stored.
type Replacement struct {
	Lost      string     `json:"lost"`
	Successor string     `json:"successor"`
	Address   netip.Addr `json:"address,omitzero"` // Address is the successor's in Patroni.
	Roles     []Role     `json:"roles"`
	Labels    []string   `json:"labels,omitempty"`
	Homes     []string   `json:"homes,omitempty"` // Homes lists the environments whose volumes are lost.
	// HostName is the name by which the daemons know the lost machine.
	HostName string `json:"host_name,omitempty"`
	// SharesAddress is true if the successor's services listen on its address in Patroni.
	SharesAddress bool `json:"shares_address,omitempty"`
	// Abandoned lists earlier successors, which may have become members of Patroni.
	Abandoned []string `json:"abandoned,omitempty"`
	// Description is fleet.yaml from before the removal, which deletes the machine's settings.
	Description string `json:"description"`
	// Remainder is fleet.yaml from after the removal.
	Remainder string `json:"remainder,omitempty"`
	// Removed is set once the lost machine has left the fleet. Its name may then be the successor's.
	Removed bool `json:"removed,omitempty"`
}

// Draft returns the folder in which a growth prepares the new logins and Patroni.
func (f Fleet) Draft() Fleet { return Fleet{Dir: filepath.Join(f.Dir, "growth")} }

func growthFile(dir string) string      { return filepath.Join(dir, "growth", "growth.json") }
func replacementFile(dir string) string { return filepath.Join(dir, "growth", "replacement.json") }

func readRecord[T Growth | Replacement](file string) (record T, err error) {
	text, err := textfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return record, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &record)
	}
	if err != nil {
		return record, errFolder.Wrap(err, "%s cannot be read", file)
	}
	return record, nil
}

func saveRecord[T Growth | Replacement](file string, record T) error {
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return replace(file, text, 0o600)
}

// Growth returns the zero Growth unless one is unfinished.
func (f Fleet) Growth() (Growth, error) { return readRecord[Growth](growthFile(f.Dir)) }

// SaveGrowth records a growth's progress.
func (f Fleet) SaveGrowth(g Growth) error { return saveRecord(growthFile(f.Dir), g) }

// Replacement returns the zero Replacement unless one is unfinished.
func (f Fleet) Replacement() (Replacement, error) {
	return readRecord[Replacement](replacementFile(f.Dir))
}

// SaveReplacement records a replacement's progress. It adds fleet.yaml at first, and again after the removal.
func (f Fleet) SaveReplacement(r *Replacement) error {
	text, err := textfile.Read(descriptionFile(f.Dir))
	if err != nil {
		return errFolder.Wrap(err, "")
	}
	if r.Description == "" {
		r.Description = string(text)
	}
	if r.Removed && r.Remainder == "" {
		r.Remainder = string(text)
	}
	return saveRecord(replacementFile(f.Dir), *r)
}

// EndReplacement deletes a replacement's progress.
func (f Fleet) EndReplacement() error {
	err := os.RemoveAll(replacementFile(f.Dir))
	_ = os.Remove(f.Draft().Dir) // This fails while a growth has files there.
	return err
}

// EndGrowth deletes a growth's files. Its record goes first, because it means nothing without the others.
func (f Fleet) EndGrowth() error {
	if err := os.RemoveAll(growthFile(f.Dir)); err != nil {
		return err
	}
	return os.RemoveAll(f.Draft().Dir)
}

// refuseHalfSwitched returns an error while the folder may name the old database but the new store, or the reverse.
func refuseHalfSwitched(dir string) error {
	g, err := readRecord[Growth](growthFile(dir))
	if g.Copied {
		return errFolder.Because("the fleet's database and store are in the middle of their move").
			Hinted("finish it: forgeyard fleet grow %s", strings.Join(g.Machines, " "))
	}
	return err
}

// TakeOver makes the folder name the database, the Patroni and the store that a growth has prepared.
func (f Fleet) TakeOver(g Growth) error {
	draft := f.Draft().Dir
	for _, name := range []string{"patroni-secrets.json", "patroni.yaml"} {
		content, err := textfile.Read(filepath.Join(draft, "postgres", name))
		if err == nil {
			err = replace(filepath.Join(f.Dir, "postgres", name), content, 0o600)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if g.Database != "" {
		db, err := Database{}.logins(draft)
		if err != nil {
			return err
		}
		// This copies the files that the URLs name out of the draft.
		if db, err = (Database{Owner: db.owner, App: db.app}).logins(f.Dir); err != nil {
			return err
		}
		if err := db.save(f.Dir); err != nil {
			return err
		}
	}
	if g.Store == "" {
		return nil
	}
	return MoveStore(f, g.Store)
}

// Reinstate lists a lost machine's successor in fleet.yaml, with the roles and the settings that the lost one had.
// It does nothing if that file has been edited since the removal, and then returns false.
func (f Fleet) Reinstate(r Replacement) (bool, error) {
	text, err := textfile.Read(descriptionFile(f.Dir))
	if err != nil || string(text) != r.Remainder && string(text) != r.Description {
		return false, err
	}
	if err := replace(descriptionFile(f.Dir), []byte(r.Description), 0o600); err != nil {
		return false, err
	}
	if err := f.readDescription(); err != nil || r.Lost == r.Successor {
		return true, err
	}
	return true, f.renameInDescription(r.Lost, r.Successor)
}

// ListenAddress returns the private address that fleet.yaml gives a host. It is invalid for a word.
func (f Fleet) ListenAddress(host string) netip.Addr {
	address, _ := netip.ParseAddr(f.privateAddresses[host]) // The words local and patroni are no addresses.
	return address
}

// AddBalancers adds addresses to proxy_protocol in fleet.yaml.
func (f Fleet) AddBalancers(addresses []string) error {
	if len(addresses) == 0 {
		return nil
	}
	return editDescription(f.Dir, func(top *yaml.Node) {
		list := valueOf(top, "proxy_protocol", yaml.SequenceNode)
		for _, address := range addresses {
			if !slices.ContainsFunc(list.Content, func(n *yaml.Node) bool { return n.Value == address }) {
				list.Content = append(list.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: address})
			}
		}
	})
}

// Balancers lists the addresses from which the hosts accept the PROXY protocol.
func (f Fleet) Balancers() []string { return f.balancers.ProxyProtocol }

// NameConsole gives the console a public name in settings.ron, unless the name is empty.
func (f Fleet) NameConsole(name string) error { return Init{Fleet: f, Console: name}.amendSettings() }
