// This file stores the progress of forgeyard fleet reboot, so that an interrupted run can be continued.

package setup

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// rebootName is the name of the progress file of `fleet reboot`. It exists from the first machine's reboot until the last machine is back.
const rebootName = "reboot.json"

// RebootProgress is the saved state of a `fleet reboot` command.
type RebootProgress struct {
	Machines []string   `json:"machines"` // Machines lists the machines that the command selected.
	Updated  time.Time  `json:"updated"`
	Done     []string   `json:"done,omitempty"`
	Current  *Rebooting `json:"current,omitempty"`
}

// Rebooting describes a machine as it was before its reboot. The next machine is rebooted only when this one is back in that state.
type Rebooting struct {
	Host         string   `json:"host"`
	Boot         string   `json:"boot"`
	Roles        []Role   `json:"roles,omitempty"`        // Roles lists the machine's roles that were in service before the reboot.
	Environments []string `json:"environments,omitempty"` // Environments lists the environments that were healthy on the machine before the reboot.
	Standbys     int      `json:"standbys,omitempty"`     // Standbys is the number of PostgreSQL's standbys that were streaming.
	Ready        bool     `json:"ready,omitempty"`        // Ready reports that the host passed the check of a load balancer.
}

// RebootProgress returns the saved progress of an unfinished `fleet reboot`, or the zero value if there is none.
func (f Fleet) RebootProgress() (p RebootProgress, err error) {
	path := filepath.Join(f.Dir, rebootName)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &p)
	}
	if err != nil {
		return p, errFolder.Wrap(err, "%s cannot be read", path).Hinted("delete it; forgeyard fleet reboot then begins with the first machine")
	}
	return p, nil
}

// SaveRebootProgress replaces the stored progress.
func (f Fleet) SaveRebootProgress(p RebootProgress) error {
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return replace(filepath.Join(f.Dir, rebootName), text, 0o600)
}

// EndReboots deletes the stored progress.
func (f Fleet) EndReboots() error { return os.RemoveAll(filepath.Join(f.Dir, rebootName)) }
