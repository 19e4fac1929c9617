// Package restic keeps snapshots in a repository by running the program restic, version 0.14 or later.
//
// [Client] runs the program, and does not trust its exit code alone. [Conclude] decides whether a backup has succeeded,
// and which snapshots may then be deleted. Package restorepoint decides which one a restore takes.
//
// A snapshot's host is the name of what is backed up, such as an environment. Its tags are a stored format, on which
// the
// manual's recipe for plain restic relies:
//
//	forgeyard          the snapshot is complete
//	forgeyard-partial  the snapshot is incomplete, or only makes the next one quicker
//	forgeyard-base     the snapshot is a base of a PostgreSQL's log (from feature version 13)
//	forgeyard-interim  the snapshot is complete, and lies between two backups (from feature version 13)
//	log=H:START:BYTES  the history of that log, the position from which the base needs it, and the databases' size
//	journal=H:START:0  takes the place of log for the journal of files (from feature version 14)
//	dump               a restore must load the snapshot
//	began=MICROSECONDS the Unix time at which that dump began (older dumps lack it, and older programs ignore it)
//	database=SYS:NAME  the system identifier of a server elsewhere, and the dumped database's name in hexadecimal
//	version=VERSION    the version that was live
//	fleet=ID           the cluster that took the snapshot (from feature version 7)
//	sequence=G.N       its place among that cluster's snapshots (from feature version 7)
//	move=BYTES         a move took it, and its first copy had this size (from feature version 7)
//	extra              a caller who may not delete snapshots asked for it (from feature version 7)
//	unsound            one of its SQLite databases may be damaged (from release 0.12.0; older ones ignore it)
//	discarded=ROLLOUT  it has the data that this restore has replaced (from feature version 12)
//	migration=MARK     the newest migration of one application that the data contains (from feature version 11)
//	history=H          tells apart two recoveries with the same generation (from feature version 8)
//	after=G.N@H        the snapshot continues that history up to that place (from feature version 8)
//	branched=MICROS    the Unix time at which the WAL of those histories ended then (older programs ignore it)
//	overrules=G.N@H    a person has preferred the snapshot's history to that one (from feature version 8)
package restic

import (
	"context"
	"errors"
	"io"
	"time"
)

// Repository gives access to the restic backups of one subject, which is the thing being backed up,
// such as an environment. Its methods return errors that are worded for an operator.
type Repository interface {
	// Init creates the backup repository, unless it already exists and the password opens it.
	Init(ctx context.Context) error
	// Backup takes a snapshot. It does not return an incomplete one unless c.Partial is set.
	Backup(ctx context.Context, c Contents) (Snapshot, error)
	// List returns the snapshots of the environment or fleet that is being backed up. It includes
	// snapshots that other fleets took under the same name.
	List(ctx context.Context) (Listing, error)
	// Size returns the total size of a snapshot's files.
	Size(ctx context.Context, id string) (int64, error)
	// LeastSpace returns a lower bound of the disk space that a restore needs, given the Size of the snapshot.
	LeastSpace(ctx context.Context, id string, size int64) (int64, error)
	// Forget deletes snapshots, and fails if the repository refuses to delete one.
	Forget(ctx context.Context, snapshots []Snapshot) error
	// Check verifies the repository, and then deletes this fleet's partial snapshots and frees unused space. It verifies a sample of the
	// data, or all of it if readAll is true. It returns [ErrDamaged] if the verification fails, and [ErrNotFreed] if a later step fails.
	Check(ctx context.Context, readAll bool) error
	// Restore writes a snapshot's folders into dir. It returns [ErrLostData] if a retry cannot help.
	Restore(ctx context.Context, id, dir string) error
	// ReadFile returns a small file of a snapshot. The path is like those of Contents.Paths.
	ReadFile(ctx context.Context, id, path string) ([]byte, error)
	// CopyFile is like ReadFile for a file of any size.
	CopyFile(ctx context.Context, id, path string, w io.Writer) error
}

// These errors identify the restic failures that callers handle specially.
var (
	ErrDamaged    = errors.New("the integrity check of the backup repository has failed")
	ErrLostData   = errors.New("the backup repository lacks data of the snapshot")
	ErrNotFreed   = errors.New("the repository is intact, but its unused space was not freed")
	ErrAppendOnly = errors.New("the backup repository refuses to delete files")
	ErrPassword   = errors.New("RESTIC_PASSWORD does not open the repository")
	ErrLocked     = errors.New("another restic process keeps the repository locked")
)

// Contents specifies which files a backup copies, and with which options.
type Contents struct {
	Paths   []string // relative to the folder in which restic runs, such as volumes/uploads
	Root    string   // if set, restic runs in this subfolder, so that the snapshot has the usual paths
	Version string
	Dump    bool // true if the snapshot holds a dump, which a restore must load
	Partial bool // Partial marks a preliminary backup, taken while the files may still be changing. It only speeds up the next backup.
	// Extra makes retention count this snapshot separately, so that it cannot push out a regular one. It
	// is set if the user who requested the backup lacks permission to delete snapshots.
	Extra bool
	// DiscardedBy names the restore that has replaced these files. Such a snapshot is restored only if it is named.
	DiscardedBy string
	// Move is set only for a backup that moves the data to another host. It is the data's size in the move's first backup; see Snapshot.Move.
	Move   int64
	Reread bool   // the files' times cannot be trusted, so every file is read
	Parent string // the snapshot with which the files' times are compared; "": restic chooses one
	// Urgent is set if the service is down while the backup runs. To limit the downtime, the backup does
	// not wait for a repository lock, and fails after a minute without progress.
	Urgent bool
	// Migrations names the migrations that the data contains. Each word becomes a tag.
	Migrations string
	// Copies is a folder with copies of SQLite databases, each at the path that its original has among Paths.
	// The snapshot has them in place of the originals, and lacks their Sidecars. It may be "".
	Copies string
	// SidecarNames lists all files and folders among Paths for which HasSidecarName is true. It is set with Copies.
	SidecarNames []string
	// Unsound marks a snapshot that has a database for which no sound copy could be made. A restore must name it.
	Unsound bool
	// Interim makes the snapshot an interim one.
	Interim bool
	// Base makes the snapshot a base of a log. Exclude has patterns for the files that it leaves out, at any depth.
	Base    Base
	Exclude []string
	// Input, if set, is the content of the only file in Paths. The backup then does not wait for a lock.
	Input io.Reader
	// Began is the time at which the dump began. It is zero for other files.
	Began time.Time
	// Database says where a dump of a database elsewhere was taken.
	Database string
}
