// This file contains the documents of the fleet's own backup.

package model

import (
	"time"
)

// FleetBackup is the state of the fleet's own backup.
type FleetBackup struct {
	APIVersion string          `json:"apiVersion"`
	Kind       string          `json:"kind"`
	Repository string          `json:"repository,omitempty"` // absent if no backup is set up
	KeepAll    bool            `json:"keep_all,omitempty"`
	Snapshots  []FleetSnapshot `json:"snapshots,omitempty"` // the backups that the repository held at the last backup, newest first; at most 100
	Problem    string          `json:"problem,omitempty"`   // why the last backup has failed
	// Fork describes any backups in the same repository that another running copy of this fleet has made.
	Fork      string `json:"fork,omitempty"`
	Unable    string `json:"unable,omitempty"`     // why the answering daemon cannot take a backup
	RunningOn string `json:"running_on,omitempty"` // the daemon that is taking a backup now
	// Requested counts the backups that were requested, and Served counts the completed requests. To wait for
	// a backup, take Requested from the response to your request, and poll until Served reaches that value.
	Requested int64 `json:"requested"`
	Served    int64 `json:"served"`
	// PostgreSQL is the major version of the answering daemon's pg_dump. A new server with that version or a later one can restore the backup.
	PostgreSQL int `json:"postgresql,omitempty"`
	// FolderKey and FolderDigest identify the daemons' encrypted copy of the folder that "forgeyard init" created.
	FolderKey    string `json:"folder_key,omitempty"`
	FolderDigest string `json:"folder_digest,omitempty"`
}

// FleetSnapshot is one backup of the fleet.
type FleetSnapshot struct {
	ID    string    `json:"id"`
	Time  time.Time `json:"time"`
	Build string    `json:"build"`
	Bytes int64     `json:"bytes,omitempty"` // absent if unknown
}

// FleetBackupRequest asks for a backup now.
type FleetBackupRequest struct {
	Accept bool `json:"accept,omitempty"` // treat the fleet's current state as correct, although a backup has flagged it as suspicious
	Check  bool `json:"check,omitempty"`  // also verify all data in the repository
}

// FleetBackupSettings sets up the backup, or changes its repository or its credentials.
type FleetBackupSettings struct {
	Repository string            `json:"repository"`
	Secrets    map[string]string `json:"secrets"` // the environment variables for restic, such as the repository's credentials
	KeepAll    bool              `json:"keep_all,omitempty"`
	Folder     FolderArchive     `json:"folder"`
}

// FolderArchive is an archive of the folder that "forgeyard init" created. It is encrypted with a key that no daemon has.
type FolderArchive struct {
	Key     string `json:"key"`    // identifies the encryption key
	Digest  string `json:"digest"` // a digest of the archived files
	Content []byte `json:"content"`
}

// LostReleases lists the releases that have a file missing from the artifact store.
type LostReleases struct {
	APIVersion string   `json:"apiVersion"`
	Kind       string   `json:"kind"`
	Count      int      `json:"count"`
	Newest     []string `json:"newest,omitempty"` // the newest lost releases (at most 100), as PROJECT/VERSION
}
