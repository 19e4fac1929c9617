// This file says which services have the changes of their volumes stored between two scheduled backups: in a journal if
// the repository is a bucket, and otherwise by interim backups.

package model

import (
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// BackupInterimTask takes an interim snapshot. It exists only while the home watches the volumes for changes.
const BackupInterimTask = "@backup-interim"

func (b BackupSteps) isContinuous() bool { return b.Continuous == nil || *b.Continuous }

// AllowsInterims reports whether the service's files are backed up without a stop or a dump, and also between backups.
func (s Service) AllowsInterims() bool {
	isPlainCopy := !s.Backup.Stop && !s.Backup.Dumps() && !s.Backup.Loads() && s.CheckCopyIsSafe() == nil
	return len(s.Volumes) > 0 && isPlainCopy && s.Backup.isContinuous()
}

var appendsOnly = lazyregexp.New(`appendonly["'\s]+yes`)

// HasJournal reports whether the changes of the service's files can be stored in a journal. Redis has its writes in
// files only if it is started with appendonly.
func (s Service) HasJournal() bool {
	if s.Backup.Kind == BackupRedis {
		return s.Backup.isContinuous() && appendsOnly.MatchString(strings.Join(slices.Concat(s.Run, s.Args), " "))
	}
	return s.AllowsInterims()
}

// Delay is a file whose changes are not stored within five seconds.
type Delay struct {
	Path string `json:"path"`
	// IsDatabase is true for SQLite.
	IsDatabase bool `json:"database,omitempty"`
	// Every is how often it is stored. It is absent for a large file that is on its way, and for one that fails.
	Every Duration `json:"every,omitempty"`
	// Problem says why it has not been stored for ten minutes.
	Problem string `json:"problem,omitempty"`
}

func (d Delay) String() string {
	switch {
	case d.Problem != "":
		return d.Path + " (" + d.Problem + ")"
	case d.Every > 0:
		return d.Path + " (every " + time.Duration(d.Every).String() + ")"
	}
	return d.Path
}
