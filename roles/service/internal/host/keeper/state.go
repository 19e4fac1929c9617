// This file stores the state of an environment that survives a reboot.

package keeper

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/rules"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// state is the content of state.json, so its format must stay compatible. Each field is written by only one component of the keeper.
type state struct {
	authority
	adopted
	// Activated is the active revision of a service that has only files and no process. It is stored so
	// that the host can run that revision's `deactivate` command when it stops serving the files.
	Activated *model.Revision `json:"activated,omitempty"`
	Rollout   progress        `json:"rollout,omitzero"`
	// Ended lists the finished commands whose results the coordinator has not stored yet.
	Ended      []wire.CommandReport `json:"ended_commands,omitempty"`
	StoppedFor home.Stop            `json:"stopped_for,omitzero"`
}

// authority describes the newest order that the host has accepted: the order's version stamp, the
// cluster that sent it, and the access rules that it requires.
type authority struct {
	Stamp   wire.Stamp `json:"stamp"`
	Cluster string     `json:"cluster,omitempty"` // the cluster that issued Stamp
	Holds   bool       `json:"holds,omitempty"`   // true if the host runs a rollout that was lost when the database was restored
	Leaving bool       `json:"leaving,omitempty"`
	Rules   string     `json:"rules,omitempty"` // the digest of the access and maintenance rules that the host must have before it serves

	NewestRules rules.Newest `json:"newest_rules,omitzero"`
	Closure     wire.Closure `json:"closure,omitzero"`
}

// adopted records which rollout this host most recently accepted as the live one.
type adopted struct {
	Decision string `json:"decision,omitempty"`
	Number   uint64 `json:"number,omitempty"`
	// Base is the live instance on this host. It normally comes from the rollout named in Decision. If
	// that rollout failed its watch period, Base is the previous instance.
	Base        *wire.Instance `json:"base,omitempty"`
	Rejected    string         `json:"rejected,omitempty"`
	RejectedLog []string       `json:"rejected_log,omitempty"`
	Recent      []string       `json:"recent,omitempty"` // the most recent revisions of Base, oldest first
	// Watch is set while the live instance (Base) is in its watch period. A keeper that restarts during
	// that period begins it again, so that a release cannot pass a channel's gate without a full watch.
	Watch watchPolicy `json:"watch,omitzero"`
	// Rewatch is the watch to repeat when the environment leaves maintenance. It is set if maintenance
	// overlapped the watch period of the live instance, which the field Base names.
	Rewatch watchPolicy `json:"rewatch,omitzero"`
	// WatchFailure says why the live instance (the field Base) failed during its watch period. It is set
	// only if the host had no earlier instance to roll back to.
	WatchFailure string `json:"watch_failure,omitempty"`
	// Abandoned identifies a newer rollout that went live, if this host has stopped trying to switch to it.
	Abandoned abandoned `json:"abandoned,omitzero"`
}

// watchPolicy holds the settings of the watch period that follows a rollout.
type watchPolicy struct {
	Length    time.Duration `json:"length"`
	MaxErrors float64       `json:"max_errors,omitempty"`
}

// progress records how far the host got in the last rollout that it received.
type progress struct {
	ID        string     `json:"id"`
	Candidate string     `json:"candidate"` // the instance's ID
	Step      model.Step `json:"step,omitempty"`
	Switched  bool       `json:"switched,omitempty"` // the prior instance has stopped serving
	Ended     bool       `json:"ended,omitempty"`
	Won       bool       `json:"won,omitempty"` // the rollout ended with the candidate live
	Failure   string     `json:"failure,omitempty"`
	Blameless bool       `json:"blameless,omitempty"`
	Files     string     `json:"files,omitempty"`
	Image     string     `json:"image,omitempty"`
	Warning   string     `json:"warning,omitempty"`
	Log       []string   `json:"log,omitempty"`

	BeforeFailed bool           `json:"before_failed,omitempty"`
	Snapshot     model.Snapshot `json:"snapshot,omitzero"` // the snapshot that a restore or a move uses

	HealthCommandFailed bool `json:"health_command_failed,omitempty"`
}

// stateFile reads and writes an environment's state.
type stateFile struct {
	folder folder.Folder
	saved  []byte // the file's content; nil if it is unknown
}

// load reads the state, and reports whether there is one.
func (f *stateFile) load() (s state, found bool, err error) {
	text, err := os.ReadFile(f.folder.State())
	if errors.Is(err, fs.ErrNotExist) {
		return state{}, false, nil
	}
	if err == nil {
		// The releases 0.9.0 to 0.12.0 wrap a state with rules in an array.
		err = json.Unmarshal(bytes.Trim(text, "[]\n"), &s)
	}
	if err != nil {
		return state{}, false, err
	}
	f.saved = text
	return s, true, nil
}

// save writes the state to disk if it has changed.
func (f *stateFile) save(s state) error {
	text, err := json.Marshal(s)
	if err != nil || bytes.Equal(text, f.saved) {
		return err
	}
	if f.saved == nil {
		err = f.folder.Create()
	}
	if err == nil {
		err = atomicfile.WriteOwned(f.folder.State(), text)
	}
	if err != nil {
		f.saved = nil // After a failed write, the file may hold either the old or the new state.
		return fmt.Errorf("the host cannot store its state: %w", err)
	}
	f.saved = text
	return nil
}
