// The requests and the answers of the API.

package model

import (
	"slices"
	"time"
)

// Meta begins every top-level document.
type Meta struct {
	APIVersion string `json:"apiVersion,omitempty"`
	Kind       string `json:"kind,omitempty"`
}

// Host is a machine that runs services.
type Host struct {
	Meta
	Name         string     `json:"name"` // the id in its certificate
	Labels       []string   `json:"labels"`
	Present      bool       `json:"present"` // it is connected, and so is its keeper
	KeeperError  string     `json:"keeper_error,omitempty"`
	Node         string     `json:"node,omitempty"` // the daemon that holds its link
	Build        string     `json:"build,omitempty"`
	LastSeen     *time.Time `json:"last_seen,omitempty"` // absent: it has never connected
	Environments []string   `json:"environments"`        // that it serves
	// Capabilities say what its keeper can do beyond what the first keepers could.
	Capabilities []string `json:"capabilities,omitempty"`
	// Disks are known while it is present, unless its keeper or its daemon is too old to report them.
	Disks []Disk `json:"disks,omitempty"`
	// Notes say what a change of its labels means for the data of environments. Only the answer to that change has them.
	Notes []string `json:"notes,omitempty"`
}

// Carries reports whether the host has all the labels.
func (h Host) Carries(labels []string) bool {
	return len(labels) > 0 && !slices.ContainsFunc(labels, func(l string) bool { return !slices.Contains(h.Labels, l) })
}

// HostList is the answer of GET /v1/hosts.
type HostList struct {
	Meta
	Hosts []Host `json:"hosts"`
}

// LabelRequest changes a host's labels. Adding KEY=VALUE replaces the other values of that key.
type LabelRequest struct {
	Add    []string `json:"add,omitempty"`
	Remove []string `json:"remove,omitempty"` // labels, or keys
}

// Action is what a rollout was asked to do.
type Action string

// The actions.
const (
	Deploy   Action = "deploy"
	Rollback Action = "rollback"
	Restart  Action = "restart"
	Stop     Action = "stop"
	Restore  Action = "restore"
	Move     Action = "move"
)

// State is where a rollout stands.
type State string

// The states of a rollout. Live, Reverted and Failed have a receipt.
const (
	Waiting    State = "waiting"
	Running    State = "running"
	Live       State = "live"
	Reverted   State = "reverted"   // every host has confirmed that the prior revision serves
	Failed     State = "failed"     // some host has not
	Superseded State = "superseded" // by a newer request, before it began
	Refused    State = "refused"    // it changed nothing
	Aborted    State = "aborted"    // before it began
)

// Final reports whether a rollout stays in this state.
func (s State) Final() bool { return s != Waiting && s != Running }

// Phase is what a running rollout waits for.
type Phase string

// The phases, in order. Any of them may be followed by Revert.
const (
	Stage   Phase = "stage"
	Prepare Phase = "prepare"
	Before  Phase = "before"
	Canary  Phase = "canary"
	Soak    Phase = "soak"
	Apply   Phase = "apply"
	Verify  Phase = "verify"
	Commit  Phase = "commit"
	Revert  Phase = "revert"
)

// The phases that restores and moves have between Prepare and Apply.
const (
	Copy     Phase = "copy"     // the old home backs up its volumes while it serves
	Handover Phase = "handover" // the old home stops, and for a move backs up what has changed
	Fetch    Phase = "fetch"    // the new home writes the snapshot beside its volumes
)

// PhaseStart says when a phase began.
type PhaseStart struct {
	Phase Phase     `json:"phase"`
	At    time.Time `json:"at"`
}

// RolloutRequest is the body of deploy, rollback, restart and stop.
type RolloutRequest struct {
	// Version is what to deploy ("": the live one, else the followed channel's), or to roll back to ("": the one before).
	Version string `json:"version,omitempty"`
	Absent  *int   `json:"absent,omitempty"` // in place of the environment's
}

// Rollout is one attempt to change what an environment runs.
type Rollout struct {
	Meta
	ID          string       `json:"id"` // ULID
	Environment string       `json:"environment"`
	Action      Action       `json:"action"`
	Version     string       `json:"version,omitempty"`
	Revision    string       `json:"revision,omitempty"`
	State       State        `json:"state"`
	Phase       Phase        `json:"phase,omitempty"` // while it runs
	Phases      []PhaseStart `json:"phases,omitempty"`
	Reason      string       `json:"reason,omitempty"`
	Absent      []string     `json:"absent,omitempty"` // hosts that are left out
	RequestedBy string       `json:"requested_by"`
	RequestedAt time.Time    `json:"requested_at"`
	AbortedBy   string       `json:"aborted_by,omitempty"`
	FinishedAt  *time.Time   `json:"finished_at,omitempty"`
	Undone      bool         `json:"undone,omitempty"` // a rollback has followed it, or is about to
	// Commit is the hash of the commit that its release was built from, if that is known.
	Commit string `json:"commit,omitempty"`
	// SkippedSecrets names the secrets whose newest value a rollback has not taken, because that has made a restart fail.
	SkippedSecrets []string `json:"skipped_secrets,omitempty"`
	// To is the host to which a restore or a move takes the data, and Snapshot what that host has restored.
	To       string `json:"to,omitempty"`
	Snapshot string `json:"snapshot,omitempty"`
	// The rest is only in the document of one rollout.
	Hosts   []HostStatus `json:"hosts,omitempty"` // as they report now, while it is the environment's latest
	Receipt *Receipt     `json:"receipt,omitempty"`
	// UndoneBy is the id of the rollback that Undone speaks of.
	UndoneBy string `json:"undone_by,omitempty"`
	// WatchFailure says on which host and why it has failed its watch.
	WatchFailure string `json:"watch_failure,omitempty"`
}

// HostStatus is what one host reports about one environment.
type HostStatus struct {
	Name     string `json:"name"`
	Present  bool   `json:"present"`
	Version  string `json:"version,omitempty"` // that it serves
	Revision string `json:"revision,omitempty"`
	Current  bool   `json:"current"` // it serves what is live
	Healthy  bool   `json:"healthy"`
	Restarts int    `json:"restarts,omitempty"` // after a crash, within ten minutes
	Watching bool   `json:"watching,omitempty"`
	Holds    bool   `json:"holds,omitempty"`    // it runs a revision that the database has lost
	Rejected string `json:"rejected,omitempty"` // why it has switched back from what is live
	Problem  string `json:"problem,omitempty"`
	GaveUp   bool   `json:"gave_up,omitempty"` // the host has stopped trying to start the live revision; see Problem
	Step     Step   `json:"step,omitempty"`    // reached in the environment's latest rollout
	Failure  string `json:"failure,omitempty"`
	Warning  string `json:"warning,omitempty"` // about a service that counts as healthy
	// Processes has the healthy and the wanted copies of each named process, like "web 1/1, worker 2/2".
	Processes string `json:"processes,omitempty"`
	// ProcessRestarts splits Restarts by the named processes that have any, like "web: 1, worker.2: 4".
	ProcessRestarts string `json:"process_restarts,omitempty"`
	// Disk is the fullest of the disks that the environment depends on.
	Disk *Disk `json:"disk,omitempty"`
}

// Receipt is the immutable record of how a rollout ended.
type Receipt struct {
	Rollout       string        `json:"rollout"`
	Environment   string        `json:"environment"`
	Action        Action        `json:"action"`
	Outcome       State         `json:"outcome"`
	Version       string        `json:"version,omitempty"`
	Revision      string        `json:"revision,omitempty"`
	Image         string        `json:"image,omitempty"`    // a registry's name, with the digest that it has resolved to
	Snapshot      string        `json:"snapshot,omitempty"` // the snapshot that a restore or a move has used
	PriorVersion  string        `json:"prior_version,omitempty"`
	PriorRevision string        `json:"prior_revision,omitempty"`
	Hosts         []HostOutcome `json:"hosts"`
	Reason        string        `json:"reason,omitempty"`
	Warning       string        `json:"warning,omitempty"` // about the candidate
	Log           []string      `json:"log,omitempty"`     // the failed candidate's last lines
	RequestedBy   string        `json:"requested_by"`
	StartedAt     time.Time     `json:"started_at"`
	FinishedAt    time.Time     `json:"finished_at"`
	Epoch         uint64        `json:"epoch,string"` // of the coordinator that wrote it
}

// HostOutcome is one host's part in a receipt.
type HostOutcome struct {
	Name    string `json:"name"`
	Outcome string `json:"outcome"` // committed, reverted, unconfirmed, absent, or ordered for a rollback or a stop
	Detail  string `json:"detail,omitempty"`
}

// RolloutList is an environment's history, newest first.
type RolloutList struct {
	Meta
	Rollouts []Rollout `json:"rollouts"`
	Next     string    `json:"next,omitempty"` // give it as "after" for the next page
}

// Environment is a service on a set of hosts.
type Environment struct {
	Meta
	Name     string       `json:"name"`
	Settings Settings     `json:"settings"`
	SetBy    string       `json:"set_by"`
	SetAt    time.Time    `json:"set_at"`
	Changed  bool         `json:"changed,omitempty"` // the settings differ from those of the live revision
	Live     *Rollout     `json:"live,omitempty"`    // the rollout that was decided last
	Latest   *Rollout     `json:"latest,omitempty"`  // a later one: the one in flight, or else the newest
	Hosts    []HostStatus `json:"hosts"`
	Behind   string       `json:"behind,omitempty"` // why it neither runs what its channel has published, nor is on its way there
	// Failure is the last error of a rollout or of tasks that cannot go on. The coordinator keeps retrying. A list of environments leaves it out.
	Failure string `json:"failure,omitempty"`
	// NewerSecrets names the stored secrets whose newest value waits for a restart. A list of environments leaves it out.
	NewerSecrets []string     `json:"newer_secrets,omitempty"`
	Domains      []Domain     `json:"domains,omitempty"`
	Tasks        []TaskStatus `json:"tasks,omitempty"` // of the live revision
	// Secrets names the secrets that the live revision gets. A list of environments leaves it out.
	Secrets []string `json:"secrets,omitempty"`
	// LastHour is absent without a request in that time. A list of environments leaves it out.
	LastHour *Traffic `json:"last_hour,omitempty"`
	// Data is absent if the environment has no volumes, no home and no backup.
	Data *Data `json:"data,omitempty"`
	// Health is absent if the environment is not meant to run anything, or if the daemon is of an earlier release.
	Health *EnvironmentHealth `json:"health,omitempty"`
}

// EnvironmentList is the answer of GET /v1/environments.
type EnvironmentList struct {
	Meta
	Environments []Environment `json:"environments"`
}

// Plan is what a deployment would do now.
type Plan struct {
	Meta
	Environment string   `json:"environment"`
	Version     string   `json:"version"`
	Revision    string   `json:"revision,omitempty"`
	Service     Kind     `json:"service,omitempty"`
	Protocol    Protocol `json:"protocol,omitempty"` // only of a service behind the proxy, whose Service is http for every protocol
	LiveVersion string   `json:"live_version,omitempty"`
	Changes     []string `json:"changes"`
	Hosts       []string `json:"hosts"`
	Absent      []string `json:"absent,omitempty"`
	Policy      Policy   `json:"policy,omitzero"`
	Problems    []string `json:"problems"` // none: it would begin
	Notes       []string `json:"notes,omitempty"`
}

// Logs are the last lines of an environment's output.
type Logs struct {
	Meta
	Hosts   []HostLog `json:"hosts"`
	Omitted int       `json:"omitted,omitempty"` // hosts that were not asked; name one to read it
}

// HostLog is the output on one host.
type HostLog struct {
	Host  string `json:"host"`
	Text  string `json:"text"`
	Error string `json:"error,omitempty"`
	Next  string `json:"next,omitempty"` // give it as "after" for the lines that follow; an older keeper has none
	// The rest answers a request for pages.
	Paged bool   `json:"paged,omitempty"` // false: the host or a daemon is too old, and Text has its last lines, unfiltered
	More  bool   `json:"more,omitempty"`  // the search is not complete, even if Text is empty; ask again with Next
	Note  string `json:"note,omitempty"`  // about lines that are no longer kept
}
