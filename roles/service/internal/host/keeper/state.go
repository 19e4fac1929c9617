// An environment's folder, and the state in it that survives a reboot.

package keeper

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const stateFile = "state.json"

// folder is the path of an environment's folder.
type folder string

func (f folder) path(elem ...string) string { return filepath.Join(string(f), filepath.Join(elem...)) }
func (f folder) revisions() string          { return f.path("revisions") }
func (f folder) revision(id string) string  { return f.path("revisions", id) }
func (f folder) staging() string            { return f.path("staging") }
func (f folder) current() string            { return f.path("current") }
func (f folder) data() string               { return f.path("data") }

// create makes the folder. Services and web servers of other users must be able to reach the revisions.
func (f folder) create() error {
	if err := os.MkdirAll(f.revisions(), 0o755); err != nil {
		return err
	}
	project := filepath.Dir(string(f))
	all := filepath.Dir(project)
	return errors.Join(atomicfile.SyncDir(project), atomicfile.SyncDir(all), atomicfile.SyncDir(filepath.Dir(all)))
}

// link points `current` at a revision in one step.
func (f folder) link(id string) error {
	next := f.current() + ".new"
	_ = os.Remove(next) // left by a crash
	if err := os.Symlink(filepath.Join("revisions", id), next); err != nil {
		return err
	}
	return atomicfile.Rename(next, f.current())
}

// state is the content of stateFile.
type state struct {
	Stamp    wire.Stamp `json:"stamp"`
	Cluster  string     `json:"cluster,omitempty"` // that Stamp comes from
	Decision string     `json:"decision,omitempty"`
	Number   uint64     `json:"number,omitempty"`
	// Base is the last finalized instance: that of Decision, or the one before it if the watch has rejected that.
	Base        *wire.Instance `json:"base,omitempty"`
	Rejected    string         `json:"rejected,omitempty"`
	RejectedLog []string       `json:"rejected_log,omitempty"`
	Holds       bool           `json:"holds,omitempty"`
	Leaving     bool           `json:"leaving,omitempty"`
	Recent      []string       `json:"recent,omitempty"` // the revisions that were Base last, oldest first
	// Activated is the revision of files whose `deactivate` must run when the host stops serving files.
	Activated *model.Revision `json:"activated,omitempty"`
	Rollout   progress        `json:"rollout,omitzero"`
	// Ended has the commands whose end the coordinator has not stored yet.
	Ended []wire.CommandReport `json:"ended_commands,omitempty"`
}

// progress is how far the host has come in the last rollout that it heard of.
type progress struct {
	ID        string     `json:"id"`
	Candidate string     `json:"candidate"` // the instance's ID
	Step      model.Step `json:"step,omitempty"`
	Switched  bool       `json:"switched,omitempty"` // the prior instance has stopped serving
	Ended     bool       `json:"ended,omitempty"`
	Won       bool       `json:"won,omitempty"` // it ended with the candidate live
	Failure   string     `json:"failure,omitempty"`
	Blameless bool       `json:"blameless,omitempty"`
	Files     string     `json:"files,omitempty"`
	Image     string     `json:"image,omitempty"`
	Log       []string   `json:"log,omitempty"`
}

// load reads the state, and reports whether there is one.
func (e *environment) load() (bool, error) {
	text, err := os.ReadFile(e.folder.path(stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	var s state
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil {
		return false, err
	}
	e.state, e.saved = s, text
	return true, nil
}

// save syncs the state if it has changed.
func (e *environment) save() error {
	text, err := json.Marshal(e.state)
	if err != nil || bytes.Equal(text, e.saved) {
		return err
	}
	if e.saved == nil {
		err = e.folder.create()
	}
	if err == nil {
		err = atomicfile.WriteOwned(e.folder.path(stateFile), text)
	}
	if err != nil {
		e.saved = nil // the file may hold either state
		return fmt.Errorf("the host cannot store its state: %w", err)
	}
	e.saved = text
	return nil
}
