// Package wire is the protocol between a host and a daemon: JSON frames on streams of transport.FamilyHost, which the
// host opens. A reader ignores fields that it does not know, so builds N and N-1 work together.
//
// The protocol is declarative. An Order is the whole wanted state of one environment on one host, and a Report is the
// whole actual state. Either may be lost or repeated, and both are sent again after each reconnect.
package wire

import (
	"cmp"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Opening is the first frame of a stream. Exactly one field is set.
type Opening struct {
	// Link opens a host's control stream. The host then sends FromHost frames, and the daemon sends ToHost
	// frames. The daemon's first frame confirms that it has recorded the connection.
	Link *Hello `json:"link,omitempty"`
	// Fetch requests a file. The daemon answers with a FetchAnswer, then with raw frames of the file's bytes, and
	// closes the stream.
	Fetch *Fetch `json:"fetch,omitempty"`
	// Transfer opens a data stream that the daemon has requested, and repeats the id from ToHost.Transfer.
	// The daemon replies with a Transfer message, after which both sides send raw frames.
	Transfer string `json:"transfer,omitempty"`
}

// Hello is the first message that a host sends on a connection to a daemon. It has no host name,
// because the daemon takes that from the host's certificate.
type Hello struct {
	Build string `json:"build"`
}

// Fetch asks for one file of a revision. The revision must be part of this host's desired state.
type Fetch struct {
	Environment string `json:"environment"`
	Digest      string `json:"digest"`
	Offset      int64  `json:"offset,omitempty"`
}

// FetchAnswer precedes a file's bytes.
type FetchAnswer struct {
	Error string `json:"error,omitempty"` // why the fetch failed; if it is set, no file content follows
	Retry bool   `json:"retry,omitempty"` // the error is temporary, as when PostgreSQL is unavailable
	// NoKey says that this daemon lacks a key for secrets. Another daemon may have it.
	NoKey bool `json:"no_key,omitempty"`
	// Undecryptable says that a secret cannot be decrypted, because its key is missing or its value is damaged.
	Undecryptable bool `json:"undecryptable,omitempty"`
}

// ToHost is a frame that a daemon sends to a host over the link.
type ToHost struct {
	Order *Order `json:"order,omitempty"`
	// Complete tells a newly connected host that the daemon has now sent all existing orders. An
	// environment for which no order arrived keeps running unchanged.
	Complete bool      `json:"complete,omitempty"`
	Question *Question `json:"logs,omitempty"`
	// Forget names an environment for which this host will get no more orders. If the host no longer runs
	// that environment, it deletes its saved state for the environment.
	Forget string `json:"forget,omitempty"`
	// Transfer asks the host's link process to open a transfer stream with this id.
	Transfer string `json:"transfer,omitempty"`
	// Peers holds the readiness of the other hosts. It is sent repeatedly while this host reports that one of its
	// environments is not serving.
	Peers *Peers `json:"peers,omitempty"`
	// Directory replaces the host's table of the sites that run elsewhere. It is sent when a keeper's session begins,
	// and after each change.
	Directory *Directory `json:"directory,omitempty"`
}

// FromHost is a frame that a host sends to a daemon over the link.
type FromHost struct {
	Keeper *Keeper `json:"keeper,omitempty"`
	Report *Report `json:"report,omitempty"`
	Answer *Answer `json:"logs,omitempty"`
	// KeeperError says why the host's link process cannot reach the keeper. The host then counts as absent
	// until a later message sets KeeperError to a pointer to "".
	KeeperError *string            `json:"keeper_error,omitempty"`
	Traffic     map[string]Traffic `json:"traffic,omitempty"` // by environment
	// Disks replaces the previously reported list of disks. A keeper sends it when its session begins, and after each change.
	Disks []model.Disk `json:"disks,omitempty"`
	// Readiness replaces the previously reported readiness. A keeper sends it when its session begins, and after each change.
	Readiness *Readiness `json:"readiness,omitempty"`
	// Usage replaces the previously reported CPU and memory usage. A keeper sends it when its session begins, and then every 15 seconds.
	Usage *model.Usage `json:"usage,omitempty"`
}

// Stamp is the position of an order in its environment's sequence of orders.
// A host stores the highest stamp that it has accepted on disk, and refuses lower ones.
type Stamp struct {
	Generation uint64 `json:"generation"`
	Epoch      uint64 `json:"epoch"`
	Seq        uint64 `json:"seq"`
}

// Compare returns -1 if s is older than other, 1 if it is newer, and 0 if they are equal.
func (s Stamp) Compare(other Stamp) int {
	return cmp.Or(cmp.Compare(s.Generation, other.Generation), cmp.Compare(s.Epoch, other.Epoch), cmp.Compare(s.Seq, other.Seq))
}

// Instance is a revision as started by one rollout. A restart keeps the revision but gets a new ID. A rollback
// reuses the earlier instance's ID, so that a host can keep that instance's process if it is still running.
type Instance struct {
	ID       string         `json:"id"`
	Revision model.Revision `json:"revision"`
}

// Order is the complete desired state of one environment on one host, which the coordinator sends to that host.
type Order struct {
	Environment string   `json:"environment"` // PROJECT/NAME; each part matches [a-z0-9][a-z0-9._-]{0,63}
	Stamp       Stamp    `json:"stamp"`
	Live        Decision `json:"live"`
	// Rollout is the rollout in progress on this host. A rollout has finished once a newer order no longer
	// contains it. The host then compares the rollout's candidate with Live.Instance. If they match, it
	// makes the candidate live. Otherwise it reverts at once, even if it had reached the step Committed.
	Rollout *Rollout `json:"rollout,omitempty"`
	// Leave tells the host to stop the service, and to delete the environment's revisions and logs. The host
	// ignores Leave if the database was restored and no longer has the host's current rollout (see Decision).
	Leave bool `json:"leave,omitempty"`
	// Lease is the ID of the only rollout that may currently run a `before` command. A command that has started
	// may finish even if its rollout is over. Until then, the coordinator starts no other `before` command.
	Lease string `json:"lease,omitempty"`
	// Domains is the digest of the environment's domain configuration, which the host fetches separately. It is "" if the environment has no domains.
	Domains string `json:"domains,omitempty"`
	// Rules is the digest of the environment's access and maintenance rules, or "" if it has none. The host fetches the
	// rules separately.
	Rules string `json:"rules,omitempty"`
	// Editions holds the version numbers of the rules, even if the rules have been removed.
	Editions *Editions `json:"editions,omitempty"`
	// Commands lists the ids of the commands that are offered to the host or are running on it. The host must
	// claim a command before starting it. It keeps reporting the result until the id disappears from this list.
	Commands []string `json:"commands,omitempty"`
	// Dormant is the last live instance of a stopped environment. It is set only while Commands is not
	// empty, because commands need an instance to run with.
	Dormant *Instance `json:"dormant,omitempty"`

	Home     *Home     `json:"home,omitempty"` // the host that holds the data; nil if the environment has never had a home
	Handover *Handover `json:"handover,omitempty"`
	// Log is the repository in which the home stores the log of its PostgreSQL, or "".
	Log string `json:"log,omitempty"`
	// Interims makes the home watch its volumes, and ask for an interim backup when they have changed.
	Interims bool `json:"interims,omitempty"`
	// TrackVolumes lets the home host record which of its volumes have ever contained files.
	TrackVolumes bool `json:"track_volumes,omitempty"`
	// Prepared names a rollout whose revision and download the host keeps after it has ended, because an undo is about
	// to use them.
	Prepared string  `json:"prepared,omitempty"`
	Closure  Closure `json:"closure,omitzero"`
	// Disposal is Lasting before feature version 14.
	Disposal Disposal `json:"disposal,omitempty"`
}

// Disposal says whether a host may erase an environment's data. It erases only volumes that were created for a copy.
type Disposal string

// These are the kinds of disposal.
const (
	Lasting    Disposal = ""
	Disposable Disposal = "disposable" // a restore erases the data that it replaces
	Erased     Disposal = "erased"     // the copy has been deleted
)

// Decision identifies the rollout that PostgreSQL has stored as live, with the instance that hosts should run.
//
// A host adopts a decision whose Number is higher than that of its current one. A lower Number, or the same Number with another ID, means
// that the database has lost what the host runs. The host then "holds": it keeps its own decision, and continues to take part in rollouts,
// with its own instance as the one to revert to.
//
// If the instance of a new decision is neither running nor the host's rollout candidate, the host downloads, starts and probes it, and then switches to it. It
// does not run `before`. It retries with backoff while the old instance keeps serving. If a working instance must be stopped for the attempt, the host tries
// once, and then reports GaveUp until the next decision.
type Decision struct {
	ID       string    `json:"id,omitempty"` // ID is the id of the rollout that went live. If it is empty and Number is 0, no rollout has ever gone live.
	Number   uint64    `json:"number"`
	Instance *Instance `json:"instance,omitempty"` // the instance to run, or nil if the service is stopped
	// Watch is how long a host monitors the new instance after switching to it, while the old HTTP process keeps
	// running. The new instance fails if it dies or exceeds MaxErrors. The host then switches back, reports Rejected,
	// and does not apply this Decision again. If there is no old instance to switch back to, the host reports
	// WatchFailure instead. A newer Decision stops the monitoring early, but a rollout that is not live yet does not.
	Watch     time.Duration `json:"watch,omitempty"`
	MaxErrors float64       `json:"max_errors,omitempty"` // the tolerated fraction of 5xx responses, from 0 to 1, once there are at least MinRequests
	// LeftOut is true if this host takes no part in the watch that follows the rollout. If the host has
	// already rolled back on its own, it returns to the live instance.
	LeftOut bool `json:"left_out,omitempty"`
	// Proven is true if an undo returns to a version that has served before. The site is closed meanwhile, so the host
	// does not wait for health.steady of a process whose port it probes.
	Proven bool `json:"proven,omitempty"`
}

// MinRequests is the number of requests needed before an error rate is evaluated.
const MinRequests = 20

// Rollout tells a host what to do in a rollout. The host abandons the rollout if a step fails, if no new order arrives within
// TokenTTL, or if it reboots between the steps Prepared and Committed. It then reverts, reports the failure, and takes no further
// step in that rollout. If it reboots after Committed, it serves the previous instance until it learns whether the rollout went live.
type Rollout struct {
	ID        string     `json:"id"`
	Candidate Instance   `json:"candidate"` // the instance to roll out; the host may already run or serve it
	Step      model.Step `json:"step"`      // the step that the host must reach, and not go beyond
	Before    bool       `json:"before,omitempty"`
	// Traffic is true if an HTTP candidate gets requests from the Applied step on. It then fails if it exceeds MaxErrors. If
	// Traffic is false, the candidate gets no requests until it is live. Workers and files always switch at the Applied step.
	Traffic   bool    `json:"traffic,omitempty"`
	MaxErrors float64 `json:"max_errors,omitempty"`
	// TokenTTL is how long the host waits for the next order before it reverts the rollout by itself. The timer runs from the step
	// Prepared until the step Committed, on the host's monotonic clock. Only an order with a higher Stamp restarts the timer.
	TokenTTL time.Duration `json:"token_ttl"`
	Restore  *Restore      `json:"restore,omitempty"`
	Proven   bool          `json:"proven,omitempty"` // see Decision
	// OtherPorts lists the ports of other environments. The host fails to stage the candidate if its variables or secrets refer to one of them.
	OtherPorts []OtherPort `json:"other_ports,omitempty"`
}

// Report is the state of one environment on a host. The host sends it whenever it differs from the last one.
type Report struct {
	Environment string `json:"environment"`
	Stamp       Stamp  `json:"stamp"` // Stamp identifies the newest order that the host has accepted. The other fields refer to that order.

	Decision string `json:"decision,omitempty"` // the ID of the last rollout that the host has accepted as live
	Number   uint64 `json:"number,omitempty"`   // the sequence number of the rollout in the Decision field
	Holds    bool   `json:"holds,omitempty"`
	// Serving names the service's active instance, or is "" if there is none. The active instance gets the requests,
	// or runs as the worker. If the service consists only of files, the symlink `current` points to that instance.
	Serving  string `json:"serving,omitempty"`
	Revision string `json:"revision,omitempty"` // the revision of the instance in the field Serving
	Version  string `json:"version,omitempty"`  // the serving instance's version
	Healthy  bool   `json:"healthy,omitempty"`  // whether the instance named in Serving is healthy
	Restarts int    `json:"restarts,omitempty"` // how often the serving instance was restarted after a crash in the last ten minutes
	// Problem says why the instance in Serving is unhealthy. It may instead say why the host has failed to switch to the live instance, or to revert.
	Problem  string `json:"problem,omitempty"`
	Watching bool   `json:"watching,omitempty"`
	// Rejected says why the host has rolled back by itself during the watch period. The field Decision identifies the rollout that failed.
	Rejected string `json:"rejected,omitempty"`
	Left     bool   `json:"left,omitempty"`    // the host has carried out Order.Leave
	Warning  string `json:"warning,omitempty"` // the texts of Warnings, joined
	Before   string `json:"before,omitempty"`  // the rollout whose `before` command is running

	// ServingImage is the name and digest of the serving instance's image, if that comes from a registry.
	ServingImage string `json:"serving_image,omitempty"`

	// Warnings lists problems of the running service that are not severe enough to make it unhealthy. Add to it with
	// Warn, which also fills in Warning.
	Warnings []Warning `json:"warnings,omitempty"`
	// WatchFailure says why the live instance failed during its watch period. It is set only if that
	// instance keeps serving, because the host has no earlier one to roll back to.
	WatchFailure string `json:"watch_failure,omitempty"`
	// GaveUp is true if the host has stopped trying to switch to the instance that the coordinator made live. The field Problem says why.
	GaveUp bool `json:"gave_up,omitempty"`
	// CatchingUp is true during the host's first attempt to switch to the instance that the coordinator
	// has made live. It becomes false if that attempt takes too long.
	CatchingUp bool `json:"catching_up,omitempty"`
	// Exited and Remains report progress when Decision tells the host to stop the environment. Either Exited is true,
	// or Remains describes what is still running.
	Exited  bool   `json:"exited,omitempty"`
	Remains string `json:"remains,omitempty"`
	// WritesClosed is true once the proxy refuses writes, and the workers and commands have exited; see Closure.
	WritesClosed bool `json:"writes_closed,omitempty"`

	Processes string          `json:"processes,omitempty"` // the healthy and desired copies of each process, such as "web 1/1, worker 2/2"
	Switching bool            `json:"switching,omitempty"` // true until every worker of the serving instance has stayed healthy for health.steady
	Commands  []CommandReport `json:"commands,omitempty"`

	ProcessRestarts map[string]int `json:"process_restarts,omitempty"` // by the name of a process, like web or worker.2

	Domains       string `json:"domains,omitempty"`        // the digest of the domains that the host serves
	DomainProblem string `json:"domain_problem,omitempty"` // why the host does not serve the domains that the coordinator has asked for
	Rules         string `json:"rules,omitempty"`          // the digest of the access and maintenance rules that the host enforces
	// Editions holds the newest versions of the access and maintenance rules that the host has accepted. It is nil if the host's order has none.
	Editions  *Editions `json:"editions,omitempty"`
	KeptRules KeptRules `json:"kept_rules,omitzero"`
	// NewerCertificates lists the domains, separated by spaces, for which the host has a newer certificate
	// than the database. This happens after the database is restored from a backup.
	NewerCertificates string `json:"newer_certificates,omitempty"`

	Home         *Home            `json:"home,omitempty"` // the environment's home host, as recorded on this host's disk
	Handover     *HandoverReport  `json:"handover,omitempty"`
	VolumesSince time.Time        `json:"volumes_since,omitzero"` // when the host first had volumes of the environment
	SetAside     []model.SetAside `json:"set_aside,omitempty"`
	VolumeBytes  map[string]int64 `json:"volume_bytes,omitempty"` // see model.Data
	StoredLog    *LogReport       `json:"stored_log,omitempty"`   // set if the order has a Log
	// InterimDue is set while the host wants an interim backup. It gets a new value for each request.
	InterimDue time.Time `json:"interim_due,omitzero"`
	// UnsavedSince is set once changes of the volumes have waited UnsavedLimit for a snapshot. The repository has all
	// changes before that time.
	UnsavedSince time.Time `json:"unsaved_since,omitzero"`

	// Rollout is the id of the last rollout that the host has received. It and the following fields keep their values after the rollout has finished.
	Rollout string     `json:"rollout,omitempty"`
	Step    model.Step `json:"step,omitempty"`    // the step reached; NoStep once the host has reverted and the prior instance serves again
	Failure string     `json:"failure,omitempty"` // why the rollout failed on this host, possibly after Step was reached
	Files   string     `json:"files,omitempty"`   // Files is the candidate's model.FilesDigest. It is set once Step has reached Verified.
	Log     []string   `json:"log,omitempty"`     // the candidate's last 20 output lines, with secrets masked; set with Failure or Rejected
	Image   string     `json:"image,omitempty"`   // the registry digest of the candidate's image; set once it is Staged
	// CandidateWarning is the host's warning about the candidate, if any. It is set from the step Staged on.
	CandidateWarning string `json:"candidate_warning,omitempty"`
	// FilledVolumes lists the environment's volumes that have files, separated by spaces. It is set at the steps Staged and
	// Prepared.
	FilledVolumes *string `json:"filled_volumes,omitempty"`
	// Snapshot describes the backup snapshot that a restore has downloaded. It is set from the step Ready on.
	Snapshot string `json:"snapshot,omitempty"`
	// Restored has the facts of that snapshot.
	Restored model.Snapshot `json:"restored,omitzero"`
	// Refusal says why the host may not use its volumes. An operator must resolve it.
	Refusal string `json:"refusal,omitempty"`
	// Blameless says that Failure was caused by the host and not by the candidate.
	Blameless bool `json:"blameless,omitempty"`
	// BeforeFailed is true if Failure was caused by the `before` command, and that command has exited.
	BeforeFailed bool `json:"before_failed,omitempty"`
	// HealthCommandFailed is true if Failure was caused by health.command.
	HealthCommandFailed bool `json:"health_command_failed,omitempty"`
}

// UnsavedLimit is how long changes of the volumes may wait for a snapshot before that is an alarm.
const UnsavedLimit = 5 * time.Minute

// These are the opening words of two failures.
const (
	FailedByRestart = "the host or its keeper restarted during the rollout"
	FailedByToken   = "the host's token expired"
)

// StatementMayRun is added to the reason of a failure that has interrupted `before`, which is usually a migration.
const StatementMayRun = "a statement of the migration may still run in the database, hold its locks and commit; " +
	"look for it in pg_stat_activity, although the recipes' PostgreSQL normally ends it within seconds"

// BlamesCandidate reports whether r.Failure is the fault of the new revision, rather than of the host.
func (r Report) BlamesCandidate() bool {
	return r.Failure != "" && !r.Blameless
}

// Idle reports whether the host neither runs nor stores anything for the environment. An idle report
// is stored only if the coordinator has sent the host an Order for the environment.
func (r Report) Idle() bool {
	return r.Left || r.Number == 0 && r.Serving == "" && r.Before == "" && r.Step == model.NoStep && r.Failure == ""
}
