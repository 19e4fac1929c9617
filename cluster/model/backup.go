// This file contains the documents of the fleet's own backup.

package model

import "time"

// FleetBackup is the state of the fleet's own backup.
type FleetBackup struct {
	APIVersion string          `json:"apiVersion"`
	Kind       string          `json:"kind"`
	Repository string          `json:"repository,omitempty"` // absent if no backup is set up
	KeepAll    bool            `json:"keep_all,omitempty"`
	Snapshots  []FleetSnapshot `json:"snapshots,omitempty"`  // newest first, as of the last backup; at most 100
	Problem    string          `json:"problem,omitempty"`    // why the last backup has failed
	Fork       string          `json:"fork,omitempty"`       // describes the snapshots of other copies of the fleet
	Unable     string          `json:"unable,omitempty"`     // why the answering daemon cannot take a backup
	RunningOn  string          `json:"running_on,omitempty"` // the daemon that is taking one now
	// A request is complete when Served has reached the value of Requested in its response.
	Requested int64 `json:"requested"`
	Served    int64 `json:"served"`
	// FolderKey and FolderDigest identify the copy of the folder that the daemons have.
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
	Accept bool `json:"accept,omitempty"` // accept the current state as correct although it has raised a doubt
	Check  bool `json:"check,omitempty"`  // also verify all data in the repository
}

// FleetBackupSettings sets up the backup, or changes its repository or its credentials.
type FleetBackupSettings struct {
	Repository string            `json:"repository"`
	Secrets    map[string]string `json:"secrets"` // restic's variables
	KeepAll    bool              `json:"keep_all,omitempty"`
	Folder     FolderArchive     `json:"folder"`
}

// FolderArchive is the folder of forgeyard init, encrypted with a key that no daemon has.
type FolderArchive struct {
	Key     string `json:"key"`    // identifies the key
	Digest  string `json:"digest"` // identifies the files
	Content []byte `json:"content"`
}

// LostReleases lists the releases of which the artifact store lacks a file.
type LostReleases struct {
	APIVersion string   `json:"apiVersion"`
	Kind       string   `json:"kind"`
	Count      int      `json:"count"`
	Newest     []string `json:"newest,omitempty"` // at most 100, as PROJECT/VERSION
}
