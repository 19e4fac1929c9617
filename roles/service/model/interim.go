// This file defines the interim backups, which store the changes of volumes between two scheduled backups.

package model

// BackupInterimTask takes an interim snapshot. It exists only while the home watches the volumes for changes.
const BackupInterimTask = "@backup-interim"

// AllowsInterims reports whether the service's files are backed up without a stop or a dump.
func (s Service) AllowsInterims() bool {
	return len(s.Volumes) > 0 && !s.Backup.Stop && !s.Backup.Dumps() && !s.Backup.Loads() && s.CheckCopyIsSafe() == nil
}
