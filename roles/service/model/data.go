// The documents about an environment's data: its home, its volumes, its backups, and the requests that move them.

package model

import (
	"fmt"
	"regexp"
	"time"
)

// Data says where an environment's files are, and how they are protected.
type Data struct {
	Home     string        `json:"home,omitempty"`    // the only host that runs the service
	Volumes  []string      `json:"volumes,omitempty"` // of the revision that is live, or was live last
	SetAside []SetAside    `json:"set_aside,omitempty"`
	Backup   *BackupStatus `json:"backup,omitempty"`
	Notes    []string      `json:"notes,omitempty"` // what its operator should know or do
}

// SetAside is a folder with data that no longer serves. Only a person deletes it.
type SetAside struct {
	Host  string `json:"host,omitempty"`
	Path  string `json:"path"`
	Bytes int64  `json:"bytes"`
}

// BackupStatus is the state of an environment's backups.
type BackupStatus struct {
	Repository string     `json:"repository"`
	Last       *Snapshot  `json:"last,omitempty"` // the newest complete one
	NextAt     *time.Time `json:"next_at,omitempty"`
	Overdue    bool       `json:"overdue,omitempty"`
}

// Snapshot is one complete backup in a repository.
type Snapshot struct {
	ID      string    `json:"id"` // restic's short id
	Time    time.Time `json:"time"`
	Dump    bool      `json:"dump,omitempty"`    // the snapshot holds a dump, which a restore loads
	Version string    `json:"version,omitempty"` // the version that was live at the time
	Bytes   int64     `json:"bytes,omitempty"`   // of its files; 0: unknown
}

// SnapshotList is what the repository held after an environment's last backup, newest first.
type SnapshotList struct {
	Meta
	Snapshots []Snapshot `json:"snapshots"`
	Older     int        `json:"older,omitempty"` // how many older snapshots the list leaves out
}

// RestoreRequest is the body of `env restore`.
type RestoreRequest struct {
	Snapshot string `json:"snapshot,omitempty"` // "": the newest complete one
	To       string `json:"to,omitempty"`       // the host; "": the home
	From     string `json:"from,omitempty"`     // the environment whose backup is restored; "": this one
	Version  string `json:"version,omitempty"`  // the release that starts; "": the one that is live, or was live last
	// OldHomeIsOff confirms that a home which is absent does not run the service any more.
	OldHomeIsOff bool `json:"old_home_is_off,omitempty"`
}

var snapshotID = regexp.MustCompile(`^([0-9a-f]{8,64}|latest)?$`)

// Validate says what is wrong with the request.
func (r RestoreRequest) Validate() error {
	if !snapshotID.MatchString(r.Snapshot) {
		return ErrInvalid.Because("%.80q is not the id of a snapshot", r.Snapshot).Hinted("list them with: forgeyard env backup ENV --list")
	}
	if r.From != "" {
		return CheckName(r.From)
	}
	return nil
}

// MoveRequest is the body of `env move`.
type MoveRequest struct {
	To string `json:"to"` // the host
}

// HomeRequest is the body of `env home`, which makes a host the home and copies nothing.
type HomeRequest struct {
	Host string `json:"host"`
	// OldHomeIsOff confirms that a home which is absent does not run the service any more.
	OldHomeIsOff bool `json:"old_home_is_off,omitempty"`
}

// MovesData reports whether the action replaces the volumes that serve.
func (a Action) MovesData() bool { return a == Restore || a == Move }

// HomeIsOff reports whether the settings say that every host runs the service on volumes of its own.
func (s Settings) HomeIsOff() bool { return s.Home != nil && !*s.Home }

// IsDatabase reports whether the service is a tcp service with volumes, which gets a home if it runs on one host.
func (s Service) IsDatabase() bool { return s.Protocol == ProtocolTCP && len(s.Volumes) > 0 }

// VolumeNames returns the names of the service's volumes, sorted.
func (s Service) VolumeNames() []string { return names(s.Volumes) }

// Summary describes the snapshot in one line.
func (s Snapshot) Summary() string {
	return fmt.Sprintf("%s of %s", s.ID, s.Time.UTC().Format("2006-01-02 15:04:05 UTC"))
}
