// Package model defines the types that the release API, the coordinator and the publishers share: API documents, naming
// rules, errors and the interfaces that a publisher implements.
package model

import (
	"time"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Meta holds the fields that are common to all documents of the API.
type Meta struct {
	APIVersion string `json:"apiVersion,omitempty"`
	Kind       string `json:"kind,omitempty"`
}

// Mode is the permission of a published file.
type Mode string

// These are the only two file modes that a release's files can have.
const (
	Regular    Mode = "0644"
	Executable Mode = "0755"
)

// File is one file of a release.
type File struct {
	Name   string          `json:"name"` // relative path with forward slashes
	Size   int64           `json:"size"`
	Digest artifact.Digest `json:"digest"`
	Mode   Mode            `json:"mode"`
}

// Release is an immutable set of files under a project and a version.
type Release struct {
	Meta
	Project   string    `json:"project"`
	Version   string    `json:"version"`
	Files     []File    `json:"files,omitempty"` // left out in lists
	FileCount int       `json:"file_count"`
	Size      int64     `json:"size"`
	Run       string    `json:"run,omitempty"`
	CreatedBy string    `json:"created_by"`
	CreatedAt time.Time `json:"created_at"`
	Channels  []string  `json:"channels"`         // the channels whose current release this is
	Commit    *Commit   `json:"commit,omitempty"` // set for a release that "forgeyard ship" created
	Image     *Image    `json:"image,omitempty"`  // set for a release that "forgeyard ship" created; left out in lists
	// Title is the subject of the commit that the release was shipped or built from, if that is known.
	Title string `json:"title,omitempty"`
	// ImageName is the name and tag under which its image was shipped, if that is known.
	ImageName string `json:"image_name,omitempty"`

	Promotions []Promotion       `json:"promotions,omitempty"` // the latest promotion to each channel; left out in lists
	Outcomes   []service.Outcome `json:"outcomes,omitempty"`   // the outcome in each environment of the project; left out in lists
	// Deployed is true if it has had a rollout, if only in an environment that is deleted now. Lists omit it.
	Deployed bool `json:"deployed,omitempty"`
}

// ReleaseList is a page of releases, newest first.
type ReleaseList struct {
	Meta
	Releases []Release `json:"releases"`
	Next     string    `json:"next,omitempty"` // pass it as "after" for the next page
}

// Channel is a named pointer to one release of a project.
type Channel struct {
	Meta
	Project    string   `json:"project"`
	Name       string   `json:"name"`
	Publishers []string `json:"publishers"`
	Approvals  int      `json:"approvals"`
	Global     bool     `json:"global"`
	After      string   `json:"after,omitempty"`     // the gate: the environment in which a version must first be live and healthy
	Version    string   `json:"version,omitempty"`   // the current release
	Seq        int64    `json:"seq"`                 // the number of promotions that have been published to the channel
	InFlight   string   `json:"in_flight,omitempty"` // id of the promotion that has not finished
}

// ChannelList lists all channels, and the publishers that are configured on the responding daemon.
type ChannelList struct {
	Meta
	Channels   []Channel `json:"channels"`
	Publishers []string  `json:"publishers"`
}

// State is the state of a promotion or of a publication.
type State string

// A promotion goes Pending, Approved, Promoting, then Published or Failed; it can be Cancelled before Promoting.
// A publication goes Pending, Publishing, then Published, Failed or Unknown.
const (
	Pending    State = "Pending"
	Approved   State = "Approved"
	Promoting  State = "Promoting"
	Publishing State = "Publishing"
	Published  State = "Published"
	Failed     State = "Failed"
	Cancelled  State = "Cancelled"
	Unknown    State = "Unknown"
)

// Final reports whether a promotion in this state has finished.
func (s State) Final() bool { return s == Published || s == Failed || s == Cancelled }

// Action is the command that requested a promotion.
type Action string

// These are the actions that move a channel.
const (
	Promote  Action = "promote"
	Retry    Action = "retry"
	Rollback Action = "rollback"
)

// Promotion is the request to make a release the current one of a channel, and its progress.
type Promotion struct {
	Meta
	ID              string        `json:"id"`
	Project         string        `json:"project"`
	Channel         string        `json:"channel"`
	Version         string        `json:"version"`
	Previous        string        `json:"previous,omitempty"` // the channel's release when the promotion was requested
	Action          Action        `json:"action"`
	State           State         `json:"state"`
	Reason          string        `json:"reason,omitempty"`  // why it failed, or was rejected
	Waiting         string        `json:"waiting,omitempty"` // what an unfinished promotion is waiting for
	Seq             int64         `json:"seq,omitempty"`     // its place in the channel's history, once Published
	Epoch           uint64        `json:"epoch,omitempty"`   // the epoch of the coordinator that last changed its state
	RequestedBy     string        `json:"requested_by"`
	RequestedAt     time.Time     `json:"requested_at"`
	AdmittedBy      string        `json:"admitted_by,omitempty"` // the revision of the policy modules that admitted the promotion
	ApprovedBy      []string      `json:"approved_by"`
	ApprovalsNeeded int           `json:"approvals_needed,omitempty"` // set while the promotion is Pending
	CancelledBy     string        `json:"cancelled_by,omitempty"`
	FinishedAt      *time.Time    `json:"finished_at,omitempty"`
	Publications    []Publication `json:"publications"`
	// Cancellation is set in the state Cancelled, and ReplacedBy if it is Replaced.
	Cancellation Cancellation `json:"cancellation,omitempty"`
	ReplacedBy   *Successor   `json:"replaced_by,omitempty"`
	// Outcomes holds the version's outcome in each environment of the project. It is omitted from lists of promotions.
	Outcomes []service.Outcome `json:"outcomes,omitempty"`
	// Gate explains why the channel's gate is not open yet.
	Gate string `json:"gate,omitempty"`
	// RequestedByCaller and ApprovedByCaller say whether the person who reads a pending promotion has requested or
	// approved it. Either keeps that person from approving it. Lists omit them.
	RequestedByCaller bool `json:"requested_by_caller,omitempty"`
	ApprovedByCaller  bool `json:"approved_by_caller,omitempty"`
}

// Followers names the environments that follow the promotion's channel. It needs the field Outcomes.
func (p Promotion) Followers() (names []string) {
	for _, o := range p.Outcomes {
		if o.Follows == p.Project+"/"+p.Channel {
			names = append(names, o.Environment)
		}
	}
	return names
}

// Delivery says how a promotion is delivered to a publisher, and so whether it can arrive twice.
type Delivery string

// These are the values of Delivery.
const (
	ByPointer   Delivery = "pointer"       // the files are stored, and then the channel's pointer is updated by compare-and-swap
	Inspected   Delivery = "inspected"     // before each retry of the webhook, the receiver is asked whether it already has the message
	AtLeastOnce Delivery = "at-least-once" // a webhook that may arrive twice
)

// Publication is the progress of one promotion at one publisher.
type Publication struct {
	Publisher string   `json:"publisher"`
	Delivery  Delivery `json:"delivery"`
	State     State    `json:"state"`
	Open      bool     `json:"open"` // whether the coordinator is still working on this publication
	Attempts  int      `json:"attempts"`
	Detail    string   `json:"detail,omitempty"` // the publisher's last answer

	RetryAt *time.Time `json:"retry_at,omitempty"` // the time of a waiting webhook's next attempt
}

// History is a channel and a page of its promotions, newest first.
type History struct {
	Meta
	Channel    Channel     `json:"channel"`
	Promotions []Promotion `json:"promotions"`
	RollbackTo string      `json:"rollback_to,omitempty"` // the version that a rollback would publish now
	Next       string      `json:"next,omitempty"`
}

// Upload is the answer to POST /v1/release-files.
type Upload struct {
	Meta
	Digest artifact.Digest `json:"digest"`
	Size   int64           `json:"size"`
}

// CreateRequest is the body of POST /v1/releases. It names uploaded files, a run, or both.
type CreateRequest struct {
	Project   string      `json:"project"`
	Version   string      `json:"version"`
	Files     []File      `json:"files,omitempty"`
	Run       string      `json:"run,omitempty"`
	Artifacts []Selection `json:"artifacts,omitempty"` // the run's outputs to include; empty means all
	Commit    *Commit     `json:"commit,omitempty"`
	Image     string      `json:"image,omitempty"` // the folder of an OCI layout to verify and describe
	// ImageName is the name and tag of the release's image, which is only shown to people.
	ImageName string `json:"image_name,omitempty"`
}

// Selection specifies which outputs of a run go into a release.
type Selection struct {
	Job  string `json:"job,omitempty"` // if empty, any job matches
	Name string `json:"name"`
	Dir  string `json:"dir,omitempty"` // the folder in the release that receives the selected output's files
}

// DeleteRequest is the body of POST /v1/releases/{project}/{version}/delete.
type DeleteRequest struct {
	GiveUpRollback bool `json:"give_up_rollback,omitempty"` // delete the release even if a rollback would return to it
}

// PruneRequest is the body of POST /v1/releases/prune. It needs Keep or OlderThan; a release must match all given
// conditions to be deleted.
type PruneRequest struct {
	Project   string   `json:"project"`
	Keep      *int     `json:"keep,omitempty"`       // the number of newest releases to keep
	OlderThan string   `json:"older_than,omitempty"` // such as "720h"
	Versions  []string `json:"versions,omitempty"`   // restricts the prune to these versions, as listed by a dry run
	DryRun    bool     `json:"dry_run,omitempty"`
}

// Deletion is the answer to a DeleteRequest or a PruneRequest.
type Deletion struct {
	Meta
	Project string   `json:"project"`
	DryRun  bool     `json:"dry_run"`
	Deleted []string `json:"deleted"`        // versions, oldest first
	Needed  []Need   `json:"needed"`         // the releases that were not deleted because a channel needs them
	Next    string   `json:"next,omitempty"` // the cursor for the next batch; absent after the last one
}

// Need says why a release cannot be deleted.
type Need struct {
	Version string `json:"version"`
	Why     string `json:"why"`
}

// ChannelRequest is the body of POST /v1/channels/{project}/{channel}. Absent fields keep their values.
type ChannelRequest struct {
	Publishers *[]string `json:"publishers,omitempty"`
	Approvals  *int      `json:"approvals,omitempty"`
	Global     *bool     `json:"global,omitempty"`
	// After sets the channel's gate: the project's environment in which a version must have run first. An empty string removes the gate.
	After *string `json:"after,omitempty"`
}

// PromoteRequest is the body of POST /v1/channels/{project}/{channel}/promote.
type PromoteRequest struct {
	Version string `json:"version"`
	// Expect is the version that the channel must have now; "" means that it must have none.
	Expect *string `json:"expect,omitempty"`
	// Overwrite is for the case that a publisher's channel pointer refers to a promotion that the database
	// lacks. Setting it to that promotion's id allows the pointer to be replaced.
	Overwrite string `json:"overwrite,omitempty"`
	// Shipment makes the promotion conditional. It needs the permission release.read.
	Shipment *service.Shipment `json:"shipment,omitempty"`
}

// RejectRequest is the body of POST /v1/promotions/{id}/reject.
type RejectRequest struct {
	Reason string `json:"reason,omitempty"` // at most 500 bytes
}

// Intent describes a promotion to the admission check, before the promotion is stored.
type Intent struct {
	Project     string `json:"project"`
	Channel     string `json:"channel"`
	Version     string `json:"version"`
	Previous    string `json:"previous,omitempty"`
	Action      Action `json:"action"`
	Global      bool   `json:"global"`
	Run         string `json:"run,omitempty"`
	Files       []File `json:"files"`
	RequestedBy string `json:"requested_by"`
}
