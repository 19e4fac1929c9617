// This file defines the API types for an environment's data: its home, its volumes, its backups, and the requests that
// move them. The home is the one host that holds an environment's data and runs its service.

package model

import (
	"fmt"
	"iter"
	"time"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Data says where an environment's files are stored, and how they are backed up.
type Data struct {
	Home    string   `json:"home,omitempty"`    // the only host that runs the service
	Volumes []string `json:"volumes,omitempty"` // the volumes of the revision that is live, or was live last
	// VolumeBytes has their sizes, to two digits. They are a minute old, or more for a volume with very many files.
	VolumeBytes map[string]int64 `json:"volume_bytes,omitempty"`
	SetAside    []SetAside       `json:"set_aside,omitempty"`
	Backup      *BackupStatus    `json:"backup,omitempty"`
	Notes       []string         `json:"notes,omitempty"` // advice for the operator
	// Discarded describes the data that the last restore has replaced on the same host, if it has.
	Discarded *Discarded `json:"discarded,omitempty"`
}

// Discarded says where the data is that a restore has replaced.
type Discarded struct {
	Environment string    `json:"environment"`
	Rollout     string    `json:"rollout"`            // the restore
	Folder      *SetAside `json:"folder,omitempty"`   // absent until the host has reported it, and once it is deleted
	Snapshot    string    `json:"snapshot,omitempty"` // the backup of that folder
	Failure     string    `json:"failure,omitempty"`  // why there is no such backup
	// Database is the name that the replaced database has on its server, for a database elsewhere.
	Database string `json:"database,omitempty"`
	// Warning says what the restore could not carry over from that data, or from its snapshot. Only an undo sets it.
	Warning string `json:"warning,omitempty"`
	// Pending is true until the backups of the discarded and of the restored data have ended. After an undo, the
	// base of a new log is enough for the restored data.
	Pending bool `json:"pending,omitempty"`
}

// SetAside is a folder on a host whose data the service no longer uses. If it has been backed up, it is
// deleted seven days later.
type SetAside struct {
	Host  string `json:"host,omitempty"`
	Path  string `json:"path"`
	Bytes int64  `json:"bytes"`
}

// BackupStatus is the state of an environment's backups.
type BackupStatus struct {
	Repository string     `json:"repository"`
	Last       *Snapshot  `json:"last,omitempty"` // the newest complete snapshot
	NextAt     *time.Time `json:"next_at,omitempty"`
	Overdue    bool       `json:"overdue,omitempty"`
	// Fork is set if the backup repository contains a second, diverging history, and describes that
	// history's snapshots. A restored fleet could not choose between the two histories automatically.
	Fork string `json:"fork,omitempty"`
	// Drill is absent if the service has no load command, and no drill was requested.
	Drill *DrillStatus `json:"drill,omitempty"`
	// Interim is the last interim snapshot of volumes that have changed since Last.
	Interim *Snapshot `json:"interim,omitempty"`
	// Log is present for a service with backup: postgres, and for one whose files have a journal.
	Log *LogStatus `json:"log,omitempty"`
}

// Snapshot is one complete backup in a repository.
type Snapshot struct {
	ID      string    `json:"id"` // restic's short id, or the id of a moment
	Time    time.Time `json:"time"`
	Dump    bool      `json:"dump,omitempty"`    // the snapshot holds a dump, which a restore loads
	Version string    `json:"version,omitempty"` // the version that was live when the snapshot was taken
	Bytes   int64     `json:"bytes,omitempty"`   // the total size of its files; 0 if unknown
	// LastCommit is the time of the last commit in a restored moment, unless that precedes its base.
	LastCommit time.Time `json:"last_commit,omitzero"`
	// DatabaseBytes is what a database elsewhere took on its server, with its indexes. Only its last backups have it.
	DatabaseBytes int64 `json:"database_bytes,omitempty"`
	// Database says where the dump of a database elsewhere was taken: the server's system identifier, a colon, and
	// the database's name in hexadecimal. It is absent if the server does not tell that.
	Database string `json:"database,omitempty"`
	// Migrations names the newest migration of each application that the data contains, separated by spaces. Only a restore reports it.
	Migrations string `json:"migrations,omitempty"`
	// DiscardedBy names the restore that has replaced the data in this snapshot. Such a snapshot is restored only if
	// it is named.
	DiscardedBy string `json:"discarded_by,omitempty"`
	// RequestedAt and StoredAt enclose the backup by the clock of the fleet's database, while Time is the host's.
	// Only a list has them, and only for the backups whose end this fleet has recorded.
	RequestedAt time.Time `json:"requested_at,omitzero"`
	StoredAt    time.Time `json:"stored_at,omitzero"`
}

// SnapshotList lists the snapshots that the repository held after an environment's last backup, newest first.
type SnapshotList struct {
	Meta
	Snapshots []Snapshot `json:"snapshots"`
	Older     int        `json:"older,omitempty"` // the number of older snapshots that are not listed
	// Interim lists the interim snapshots as they were after the last one, newest first.
	Interim []Snapshot `json:"interim,omitempty"`
	// Spans lists the periods of which any moment can be restored, from old to new.
	Spans []Span `json:"spans,omitempty"`
}

// All yields the snapshots and the interim snapshots, newest first, and whether each is an interim one.
func (l SnapshotList) All() iter.Seq2[Snapshot, bool] {
	return func(yield func(Snapshot, bool) bool) {
		for complete, interim := l.Snapshots, l.Interim; len(complete)+len(interim) > 0; {
			isInterim := len(complete) == 0 || len(interim) > 0 && interim[0].Time.After(complete[0].Time)
			next := &complete
			if isInterim {
				next = &interim
			}
			if !yield((*next)[0], isInterim) {
				return
			}
			*next = (*next)[1:]
		}
	}
}

// RestorePlan says which data a restore would take, as far as the fleet has recorded what the repository has.
type RestorePlan struct {
	Meta
	Environment string `json:"environment"`
	From        string `json:"from"` // the environment whose backup is restored
	// Source is absent if the fleet's record lacks the data. The host may still find it, as after a recovery.
	Source   *Snapshot `json:"source,omitempty"`
	IsMoment bool      `json:"moment,omitempty"` // whether the WAL restores Source
	// Fallbacks lists what is taken, in this order, if Source is damaged.
	Fallbacks []Snapshot `json:"fallbacks,omitempty"`
	// Unlogged names some of the tables whose rows the WAL lacks. They get those of UnloggedFrom, or else stay empty.
	Unlogged     []string  `json:"unlogged,omitempty"`
	UnloggedFrom *Snapshot `json:"unlogged_from,omitempty"`
	// Warning says which wanted writes Source lacks, or why there is no Source.
	Warning string `json:"warning,omitempty"`
}

// RestoreRequest is the request body of `env restore`.
type RestoreRequest struct {
	// Snapshot defaults to the newest complete one, and to the newest data of any kind if the target lacks its own.
	// A moment is given in UTC, like 20270105T143920Z. For files, it names the last snapshot before that time.
	Snapshot string `json:"snapshot,omitempty"`
	To       string `json:"to,omitempty"`      // the target host; defaults to the one that holds the environment's data now
	From     string `json:"from,omitempty"`    // the environment whose backup is restored; defaults to this one
	Version  string `json:"version,omitempty"` // the release to start; defaults to the one that is live, or was live last
	// OldHomeIsOff is the user's confirmation that the environment's old home, which is disconnected, no longer runs the service.
	// For an external database, it says that the fleet from which this one was recovered has stopped.
	OldHomeIsOff bool `json:"old_home_is_off,omitempty"`
	// IfEmpty restores a database elsewhere only if it is missing or has no tables; see [Rollout.Survived].
	IfEmpty bool `json:"if_empty,omitempty"`
	// TakeOver makes a database elsewhere this fleet's, although it has another id or sessions from elsewhere. It
	// implies IfEmpty.
	TakeOver bool `json:"take_over,omitempty"`
	// Absent is how many hosts of each application on the data may be absent, if that is more than its rollout.absent.
	Absent int `json:"absent,omitempty"`
}

var snapshotID = lazyregexp.New(`^([0-9a-f]{8,64}|latest)?$`)

// Validate returns an error if the request is invalid.
func (r RestoreRequest) Validate() error {
	if !snapshotID.MatchString(r.Snapshot) && !IsMoment(r.Snapshot) {
		return ErrInvalid.Because("%.80q is not the id of a snapshot", r.Snapshot).Hinted("list them with: forgeyard env backup ENV --list")
	}
	if r.Absent < 0 {
		return ErrInvalid.Because("the field `absent` must be 0 or more")
	}
	if r.From != "" {
		return CheckName(r.From)
	}
	return nil
}

// MoveRequest is the request body of `env move`.
type MoveRequest struct {
	To string `json:"to"` // the target host
}

// HomeRequest is the request body of `env home`. That command chooses the environment's home host, without copying any data there.
type HomeRequest struct {
	Host string `json:"host"`
	// OldHomeIsOff is the user's confirmation that the environment's disconnected home host no longer runs the service.
	OldHomeIsOff bool `json:"old_home_is_off,omitempty"`
}

// MovesData reports whether the action replaces the volumes that the service uses.
func (a Action) MovesData() bool { return a == Restore || a == Move }

// HomeIsOff reports whether the settings have `home: false`, which makes every host run the service on its own volumes.
func (s Settings) HomeIsOff() bool { return s.Home != nil && !*s.Home }

// IsDatabase reports whether the service is a tcp service with volumes. If such a service runs on a single host, it is
// pinned to that host, which is called its home.
func (s Service) IsDatabase() bool { return s.Protocol == ProtocolTCP && len(s.Volumes) > 0 }

// VolumeNames returns the names of the service's volumes, sorted.
func (s Service) VolumeNames() []string { return names(s.Volumes) }

// Summary describes the snapshot in one line.
func (s Snapshot) Summary() string {
	text := fmt.Sprintf("%s of %s", s.ID, s.Time.UTC().Format("2006-01-02 15:04:05 UTC"))
	if !s.LastCommit.IsZero() {
		text += ", last commit at " + s.LastCommit.UTC().Format("2006-01-02 15:04:05.000 UTC")
	}
	return text
}
