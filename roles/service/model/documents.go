// This file defines the API's requests and responses for hosts, environments and rollouts.

package model

import (
	"cmp"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// Meta holds the fields with which every top-level JSON document begins.
type Meta struct {
	APIVersion string `json:"apiVersion,omitempty"`
	Kind       string `json:"kind,omitempty"`
}

// Host is a machine that runs services.
type Host struct {
	Meta
	Name         string     `json:"name"` // the id in the host's certificate
	Labels       []string   `json:"labels"`
	Present      bool       `json:"present"` // whether the host is connected to a daemon, and its keeper (the program that runs its services) is reachable
	KeeperError  string     `json:"keeper_error,omitempty"`
	Node         string     `json:"node,omitempty"` // the daemon that the host is connected to
	Build        string     `json:"build,omitempty"`
	LastSeen     *time.Time `json:"last_seen,omitempty"` // absent if it has never connected
	Environments []string   `json:"environments"`        // the environments that it serves
	// Unknown is set if Present is false only for lack of a record: PostgreSQL cannot write, or could not just now.
	Unknown bool `json:"unknown,omitempty"`
	// Stopping is set while a connected host is shutting down in an orderly way. It still serves, but gets no new rollouts or commands.
	Stopping bool `json:"stopping,omitempty"`
	// Capabilities lists the features that the host's keeper supports. The keeper is the program that runs the host's
	// services.
	Capabilities []string `json:"capabilities,omitempty"`
	// Disks lists the host's file systems with their free space. It is set while the host is connected.
	Disks []Disk `json:"disks,omitempty"`
	// Usage is the host's CPU and memory usage. It is set while the host is connected.
	Usage *Usage `json:"usage,omitempty"`
	// Notes explain how a change of the host's labels affects the data of environments. They appear only in the
	// response to that change.
	Notes []string `json:"notes,omitempty"`
}

// OutdatedKeeper is the entry of Host.Capabilities with which a daemon marks a keeper that is too old to get orders.
const OutdatedKeeper = "outdated"

// HasOutdatedKeeper reports whether the host counts as absent until its keeper is upgraded.
func (h Host) HasOutdatedKeeper() bool { return slices.Contains(h.Capabilities, OutdatedKeeper) }

// Carries reports whether the host has all of the labels. It returns false for an empty list.
func (h Host) Carries(labels []string) bool {
	return len(labels) > 0 && !slices.ContainsFunc(labels, func(l string) bool { return !slices.Contains(h.Labels, l) })
}

// HostList is the response of GET /v1/hosts.
type HostList struct {
	Meta
	Hosts []Host `json:"hosts"`
}

// LabelRequest changes a host's labels. Adding KEY=VALUE replaces the other values of that key.
type LabelRequest struct {
	Add    []string `json:"add,omitempty"`
	Remove []string `json:"remove,omitempty"` // whole labels, or only their keys
}

// Action is the operation that a rollout performs.
type Action string

// These are the actions of a rollout.
const (
	Deploy   Action = "deploy"
	Rollback Action = "rollback"
	Restart  Action = "restart"
	Stop     Action = "stop"
	Restore  Action = "restore"
	Move     Action = "move"
)

// State is the state of a Rollout.
type State string

// These are the states of a rollout. A rollout that is Live, Reverted or Failed has a [Receipt], which records its
// outcome.
const (
	Waiting    State = "waiting"
	Running    State = "running"
	Live       State = "live"
	Reverted   State = "reverted"   // every host has confirmed that it serves the prior revision
	Failed     State = "failed"     // at least one host has not confirmed the revert
	Superseded State = "superseded" // a newer request replaced it before it began
	Refused    State = "refused"    // it was refused, and changed nothing
	Aborted    State = "aborted"    // it was aborted before it began
)

// Final reports whether this is a terminal state of a rollout.
func (s State) Final() bool { return s != Waiting && s != Running }

// Phase is the stage that a running rollout is in.
type Phase string

// These are the phases of a rollout, in order. Any of them may be followed by Revert.
const (
	Stage   Phase = "stage"
	Prepare Phase = "prepare"
	BackUp  Phase = "backup"
	Before  Phase = "before"
	Canary  Phase = "canary"
	Soak    Phase = "soak"
	Apply   Phase = "apply"
	Verify  Phase = "verify"
	Commit  Phase = "commit"
	Revert  Phase = "revert"
)

// Restores and moves have these additional phases between Prepare and Apply.
const (
	Copy     Phase = "copy"     // the host that holds the data backs up its volumes while it keeps serving
	Handover Phase = "handover" // In Handover the old host stops the service. For a move, it then backs up the changes made since the Copy phase.
	Fetch    Phase = "fetch"    // the new host downloads the snapshot into a folder next to its volumes
	Hold     Phase = "hold"     // a restore waits for the applications on its data to stop
)

// PhaseStart records when a phase began.
type PhaseStart struct {
	Phase Phase     `json:"phase"`
	At    time.Time `json:"at"`
}

// RolloutRequest is the request body for a deploy, rollback, restart or stop.
type RolloutRequest struct {
	// Version is the release to deploy or to roll back to. A deploy defaults to the live version or, if
	// there is none, to the version of the followed channel. A rollback defaults to the previous version.
	Version string `json:"version,omitempty"`
	Absent  *int   `json:"absent,omitempty"` // how many disconnected hosts may be left out; overrides the environment's policy
	// SkipBackup lets a rollout run its migration without first taking the backups that Policy.BackupFirst lists.
	SkipBackup bool `json:"skip_backup,omitempty"`
	// DiscardUnkept lets a deployment or a restart delete files that have changed in an image's VOLUME.
	DiscardUnkept bool `json:"discard_unkept,omitempty"`
	// DropVolumes names the volumes that a deployment may stop using although they have files. The files stay on the hosts.
	// It is a pointer so that a RolloutRequest stays comparable.
	DropVolumes *[]string `json:"drop_volumes,omitempty"`
	// Shipment makes a deployment conditional. Without it, the caller has chosen the version on purpose.
	Shipment *Shipment `json:"shipment,omitempty"`
	// Expect refuses the request if the environment has changed since the caller has looked at it.
	Expect *Expectation `json:"expect,omitempty"`
}

// Expectation is the state for which a rollout is meant.
type Expectation struct {
	Live     string `json:"live"`               // the id of the live rollout, or "" if there is none
	Revision string `json:"revision,omitempty"` // the revision in the plan of a deployment
}

// Rollout is one attempt to change what an environment runs.
type Rollout struct {
	Meta
	ID          string       `json:"id"` // a ULID
	Environment string       `json:"environment"`
	Action      Action       `json:"action"`
	Version     string       `json:"version,omitempty"`
	Revision    string       `json:"revision,omitempty"`
	State       State        `json:"state"`
	Phase       Phase        `json:"phase,omitempty"` // set only while it is running
	Phases      []PhaseStart `json:"phases,omitempty"`
	Reason      string       `json:"reason,omitempty"`
	Absent      []string     `json:"absent,omitempty"` // the disconnected hosts that the rollout left out
	RequestedBy string       `json:"requested_by"`
	RequestedAt time.Time    `json:"requested_at"`
	AbortedBy   string       `json:"aborted_by,omitempty"`
	FinishedAt  *time.Time   `json:"finished_at,omitempty"`
	Undone      bool         `json:"undone,omitempty"` // whether a rollback has undone this rollout, or is about to
	// PromotedBy is the person whose promotion or rollback of a channel the environment has followed with this rollout.
	PromotedBy string `json:"promoted_by,omitempty"`
	// Commit is the hash of the Git commit that the release was built from, if that is known.
	Commit string `json:"commit,omitempty"`
	// SkippedSecrets lists the secrets for which a rollback did not use the newest value, because that value made a
	// restart fail.
	SkippedSecrets []string `json:"skipped_secrets,omitempty"`
	// DroppedVolumes names the volumes of the previous version that this rollout stops using on purpose. Their files stay on the hosts.
	DroppedVolumes []string `json:"dropped_volumes,omitempty"`
	// Variables names the variables that a restart changes.
	Variables []string `json:"variables,omitempty"`
	// To is the target host of a restore or a move, and Snapshot is the snapshot that was restored there.
	To       string `json:"to,omitempty"`
	Snapshot string `json:"snapshot,omitempty"`
	// Survived is true if a restore with IfEmpty was reverted because the database has tables.
	Survived bool `json:"survived,omitempty"`
	// Disputed is true if a restore was refused because its database elsewhere may be another fleet's, or not the one
	// that an application uses.
	Disputed bool `json:"disputed,omitempty"`
	// Closes lists the other environments that a restore closes to writes, and stops for its switch.
	Closes []string `json:"closes,omitempty"`
	// SnapshotTime is when the snapshot of a restore was taken.
	SnapshotTime time.Time `json:"snapshot_time,omitzero"`
	// Backups lists the backups that the rollout took before its migration. For a rollback, it lists those taken
	// before the migration of the version that is being undone. A rollback in a list of rollouts does not have them.
	Backups []MigrationBackup `json:"backups,omitempty"`
	// PartOfUndo is the id of the undo that has requested the rollout.
	PartOfUndo string `json:"part_of_undo,omitempty"`
	// VersionUndone is true if an undo has taken the migration of Version back since this rollout.
	VersionUndone bool `json:"version_undone,omitempty"`
	// The remaining fields are omitted in lists.
	Hosts   []HostStatus `json:"hosts,omitempty"` // the hosts' current reports; set only for the environment's latest rollout
	Receipt *Receipt     `json:"receipt,omitempty"`
	// EarlierBackups is set if other rollouts have failed since the last successful one. It lists the backups taken
	// before the first failed rollout ran its migration. Those in Backups may already contain that migration's changes.
	EarlierBackups []MigrationBackup `json:"earlier_backups,omitempty"`
	// Undo is the way back, if this is the newest rollout and it has left the data with a migration that followed the live version.
	Undo *UndoPlan `json:"undo,omitempty"`
	// MigrationUndone is true if the migration that followed Backups is no longer in the data.
	MigrationUndone bool `json:"migration_undone,omitempty"`
	// UndoneBy is the id of the rollback that undid this rollout.
	UndoneBy string `json:"undone_by,omitempty"`
	// WatchFailure says on which host, and why, the revision failed during the watch period after its rollout.
	WatchFailure string `json:"watch_failure,omitempty"`
	// WatchFailureHost is the name of the host in WatchFailure.
	WatchFailureHost string `json:"watch_failure_host,omitempty"`
}

// HostStatus is what one host reports about one environment.
type HostStatus struct {
	Name     string `json:"name"`
	Present  bool   `json:"present"`
	Version  string `json:"version,omitempty"` // the version that the host serves
	Revision string `json:"revision,omitempty"`
	Current  bool   `json:"current"` // whether the host serves the live revision
	Healthy  bool   `json:"healthy"`
	Restarts int    `json:"restarts,omitempty"` // restarts after a crash in the last ten minutes
	Watching bool   `json:"watching,omitempty"`
	Holds    bool   `json:"holds,omitempty"`    // whether the host runs a revision that is missing from the database
	Rejected string `json:"rejected,omitempty"` // why the host has switched from the live revision back to an earlier one
	Problem  string `json:"problem,omitempty"`
	GaveUp   bool   `json:"gave_up,omitempty"` // the host has stopped trying to start the live revision; see Problem
	Step     Step   `json:"step,omitempty"`    // the step reached in the environment's latest rollout
	Failure  string `json:"failure,omitempty"`
	Warning  string `json:"warning,omitempty"` // a warning about a service that still counts as healthy
	// HealthCommandFailed is true if Failure was caused by health.command.
	HealthCommandFailed bool `json:"health_command_failed,omitempty"`
	// Unkept warns that the image declares a VOLUME that is not persisted. Its files are lost whenever the container is replaced.
	Unkept string `json:"unkept,omitempty"`
	// UnkeptChanged is true if files have changed there.
	UnkeptChanged bool `json:"unkept_changed,omitempty"`
	// Unknown is set if it cannot be told whether the host is present; see [Host]. The other fields may be outdated.
	Unknown bool `json:"unknown,omitempty"`
	// Stopping is set while a connected host is shutting down in an orderly way.
	Stopping bool `json:"stopping,omitempty"`
	// Exited reports that the host has finished stopping the environment. No web process, worker, migration, task or
	// command of it is running, although a backup may be.
	Exited bool `json:"exited,omitempty"`
	// Remains describes what is still running on a host that has been told to stop the environment. While it is set, the field Current is false.
	Remains string `json:"remains,omitempty"`
	// Processes gives the healthy and the desired number of copies of each named process, such as "web 1/1, worker
	// 2/2".
	Processes string `json:"processes,omitempty"`
	// ProcessRestarts breaks Restarts down by process, such as "web: 1, worker.2: 4". It omits processes without
	// restarts.
	ProcessRestarts string `json:"process_restarts,omitempty"`
	// Disk is the fullest of the disks that the environment depends on.
	Disk *Disk `json:"disk,omitempty"`
	// Usage reports the host's memory, and the resource usage of this environment's processes on that host.
	Usage *Usage `json:"usage,omitempty"`
}

// Receipt is the immutable record of a rollout's outcome.
type Receipt struct {
	Rollout       string        `json:"rollout"`
	Environment   string        `json:"environment"`
	Action        Action        `json:"action"`
	Outcome       State         `json:"outcome"`
	Version       string        `json:"version,omitempty"`
	Revision      string        `json:"revision,omitempty"`
	Image         string        `json:"image,omitempty"`    // the image's name in a registry, with the digest that it resolved to
	Snapshot      string        `json:"snapshot,omitempty"` // the snapshot that a restore or a move used
	PriorVersion  string        `json:"prior_version,omitempty"`
	PriorRevision string        `json:"prior_revision,omitempty"`
	Hosts         []HostOutcome `json:"hosts"`
	Reason        string        `json:"reason,omitempty"`
	Warning       string        `json:"warning,omitempty"` // a warning about the new revision
	Log           []string      `json:"log,omitempty"`     // the last lines of output of a new revision that failed
	RequestedBy   string        `json:"requested_by"`
	StartedAt     time.Time     `json:"started_at"`
	FinishedAt    time.Time     `json:"finished_at"`
	Epoch         uint64        `json:"epoch,string"` // the epoch (ownership number) of the role that coordinated the rollout

	Backups []MigrationBackup `json:"backups,omitempty"` // the backups taken before the service's database migration
}

// HostOutcome is the outcome of a rollout on one host.
type HostOutcome struct {
	Name string `json:"name"`
	// Outcome is "committed", "reverted", "unconfirmed" or "absent". For a rollback or a stop, it is "ordered".
	Outcome string `json:"outcome"`
	Detail  string `json:"detail,omitempty"`
}

// RolloutList lists an environment's rollouts, newest first.
type RolloutList struct {
	Meta
	Rollouts []Rollout `json:"rollouts"`
	Next     string    `json:"next,omitempty"` // the value of the "after" parameter for the next page
}

// Environment is a service on a set of hosts.
type Environment struct {
	Meta
	Name     string           `json:"name"`
	State    EnvironmentState `json:"state,omitempty"`
	Settings Settings         `json:"settings"`
	SetBy    string           `json:"set_by"`
	SetAt    time.Time        `json:"set_at"`
	Changed  bool             `json:"changed,omitempty"` // whether the settings differ from those of the live revision
	Live     *Rollout         `json:"live,omitempty"`    // the last rollout that went live
	Latest   *Rollout         `json:"latest,omitempty"`  // a rollout after Live: the one in progress, or else the newest
	Hosts    []HostStatus     `json:"hosts"`
	// Preview is set for the application of a preview.
	Preview *Preview `json:"preview,omitempty"`
	// Behind explains why the environment lags behind its channel, that is, why it is neither running nor deploying the channel's version.
	Behind string `json:"behind,omitempty"`
	// Failure is the latest error that keeps a rollout or the environment's tasks from making progress.
	// The failing step is retried automatically. The field is omitted in lists of environments.
	Failure string `json:"failure,omitempty"`
	// UsedDown has a sentence for each environment that the live version uses, and that is down. Lists omit it.
	UsedDown []string `json:"used_down,omitempty"`
	// BackupIsBehind is true if its backup has a problem, or that of an environment which it uses. UnsafeData has a
	// sentence for each such problem that Health does not list.
	BackupIsBehind bool     `json:"backup_is_behind,omitempty"`
	UnsafeData     []string `json:"unsafe_data,omitempty"`
	// NewerSecrets lists the stored secrets that have changed since the service started. Their new values
	// take effect at the next restart. The field is omitted when environments are listed.
	NewerSecrets []string     `json:"newer_secrets,omitempty"`
	Domains      []Domain     `json:"domains,omitempty"`
	Tasks        []TaskStatus `json:"tasks,omitempty"` // the tasks of the live revision
	// Secrets lists the names of the secrets that the live revision gets. It is omitted in lists.
	Secrets []string `json:"secrets,omitempty"`
	// LastHour summarises the last hour's requests. It is absent if there were none, and is omitted in lists.
	LastHour *Traffic `json:"last_hour,omitempty"`
	// Data describes where the environment's data is stored and how it is backed up. It is absent if the environment
	// has no volumes and no backup, and is not pinned to a host.
	Data *Data `json:"data,omitempty"`
	// Health says whether the environment is serving its users. It is absent if the environment is not meant to run
	// anything.
	Health *EnvironmentHealth `json:"health,omitempty"`
	// Maintenance is present while visitors get the maintenance page.
	Maintenance *Maintenance `json:"maintenance,omitempty"`
	// AwaitingRules lists the hosts that have not confirmed the last change of the access rule or of maintenance.
	AwaitingRules []string `json:"awaiting_rules,omitempty"`
	// Routes lists the environment's own routes, and those that lead to it.
	Routes []Route `json:"routes,omitempty"`
	// AwaitingDomains lists the hosts that serve the environment, and have not confirmed its present domains, routes
	// and certificates.
	AwaitingDomains []string `json:"awaiting_domains,omitempty"`
	// Warnings lists what the hosts warn of, with codes.
	Warnings []HostWarning `json:"warnings,omitempty"`
	// KeptRules lists access and maintenance rules that a database restore has lost, but that hosts still
	// enforce. They override Settings.Access and Maintenance.
	KeptRules []KeptRule `json:"kept_rules,omitempty"`
	// PasswordMissing is true if the access rule names a secret that is not stored, so that no password is accepted.
	PasswordMissing bool `json:"password_missing,omitempty"`
	// Undoing is the version to which an unfinished undo returns.
	Undoing string `json:"undoing,omitempty"`
	// Blocked says why the environment accepts no rollout but a stop, as during an undo. Lists omit it.
	Blocked string `json:"blocked,omitempty"`
	// StaysClosed says why the environment's maintenance cannot end now. Lists omit it.
	StaysClosed string `json:"stays_closed,omitempty"`
	// AwaitsData is true while the environment takes no writes, or is stopped, because an undo or a restore replaces
	// data that it uses. It opens again by itself.
	AwaitsData bool `json:"awaits_data,omitempty"`
	// LostUndo is the version to which an undo was returning when the fleet was backed up. After a recovery or a move
	// from that backup, the undo does not go on.
	LostUndo string `json:"lost_undo,omitempty"`
	// WrongBackup is set if rollout.backup_first names another database than the one under uses. Lists omit it.
	WrongBackup *WrongBackup `json:"wrong_backup,omitempty"`
	// Mismatch is set if restored data may not fit the version. It is omitted in lists.
	Mismatch *Mismatch `json:"mismatch,omitempty"`
	// AwaitsDatabase is true if no host may start the environment, because a recovery has not yet checked its database
	// elsewhere, or has found that the live version or its URL may not fit. A rollback ends the latter.
	AwaitsDatabase bool `json:"awaits_database,omitempty"`
	// RunsUndone is true if the environment still runs a version that the undo of another has taken back. Once it is
	// stopped, only a request that names the version starts it again. It is omitted in lists.
	RunsUndone bool `json:"runs_undone,omitempty"`
	// UndoneVersions lists the versions whose migrations an undo has taken back, and that nobody has made live again.
	// It is omitted in lists.
	UndoneVersions []string `json:"undone_versions,omitempty"`
	// BackupsFirst lists the environments that are backed up before a migration, by rollout.backup_first or by default.
	BackupsFirst []string `json:"backups_first,omitempty"`
	// Unprotected is never set.
	//
	// Deprecated: Every used database with a backup is backed up before a migration by default; see BackupsFirst.
	Unprotected []string `json:"unprotected,omitempty"`
	// SettingsDigest identifies Settings, for SettingsChange.Expect.
	SettingsDigest string `json:"settings_digest,omitempty"`
	// MissingBackupSources lists the environments in rollout.backup_first that do not exist. It appears only in the response to a change of settings.
	MissingBackupSources []string `json:"missing_backup_sources,omitempty"`
}

// EnvironmentList is the response of GET /v1/environments.
type EnvironmentList struct {
	Meta
	Environments []Environment `json:"environments"`
}

// Plan describes what a rollout would do if it were started now.
type Plan struct {
	Meta
	Environment string `json:"environment"`
	Version     string `json:"version"`
	Revision    string `json:"revision,omitempty"`
	Service     Kind   `json:"service,omitempty"`
	// Protocol is the protocol that the proxy uses to reach the service. It is set only for a service
	// behind the proxy. For such a service, the Service field is "http" whatever the protocol.
	Protocol    Protocol `json:"protocol,omitempty"`
	LiveVersion string   `json:"live_version,omitempty"`
	Changes     []string `json:"changes"`
	Hosts       []string `json:"hosts"`
	Absent      []string `json:"absent,omitempty"`
	Policy      Policy   `json:"policy,omitzero"`
	Problems    []string `json:"problems"` // empty if the rollout could start
	Notes       []string `json:"notes,omitempty"`
	// MissingVolumes names the volumes of the previous version that Version lacks; see RolloutRequest.DropVolumes.
	MissingVolumes []string `json:"missing_volumes,omitempty"`
	// MigratesAgain is true if the deployment runs a migration that an undo or a restore has taken back.
	MigratesAgain bool `json:"migrates_again,omitempty"`
	// Undo is set for a rollback if the data has a migration that followed Version, which the rollback does not take back.
	Undo *UndoPlan `json:"undo,omitempty"`
}

// Requester names who has asked for the rollout, directly or through a channel.
func (r Rollout) Requester() string { return access.Person(cmp.Or(r.PromotedBy, r.RequestedBy)) }

// Logs holds the last lines of an environment's output.
type Logs struct {
	Meta
	Hosts []HostLog `json:"hosts"`
	// Omitted is the number of hosts whose logs were not read. To read one of them, name that host in the request.
	Omitted int `json:"omitted,omitempty"`
}

// HostLog holds the log lines from one host.
type HostLog struct {
	Host  string `json:"host"`
	Text  string `json:"text"`
	Error string `json:"error,omitempty"`
	Next  string `json:"next,omitempty"` // the "after" parameter for the following lines
	// The remaining fields are set only in the response to a paged request. Paged is true in the response to a paged
	// request.
	Paged bool `json:"paged,omitempty"`
	// More means that the search is incomplete, even if Text is empty. Repeat the request with Next.
	More bool   `json:"more,omitempty"`
	Note string `json:"note,omitempty"` // a note about lines that have already been deleted
}
