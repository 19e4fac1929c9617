// Package model has the documents of environments, hosts and rollouts, and the two files that describe a service.
// It does no I/O.
//
// This file: a revision, which is all that a host needs to run one version of a service.
package model

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// Duration reads and writes as text, such as "90s".
type Duration = runs.Duration

// Kind says how a host switches from one revision to the next.
type Kind string

// The kinds of service.
const (
	HTTP   Kind = "http"   // the candidate starts beside the old process, and a proxy switches
	Worker Kind = "worker" // the old process stops, then the new one starts
	Files  Kind = "files"  // the link `current` moves, then activate runs
)

// Service is service.yaml, a file of the release. Commands run in the revision's folder.
type Service struct {
	Run      []string `json:"run,omitempty"`      // listens on $PORT if the environment has listen
	Unpack   string   `json:"unpack,omitempty"`   // a file of the release: .tar, .tar.gz, .tgz or .tar.zst
	Before   []string `json:"before,omitempty"`   // on one host, before any candidate starts
	Activate []string `json:"activate,omitempty"` // of the kind Files
	Check    []string `json:"check,omitempty"`    // of the kind Files: its health
	Health   Health   `json:"health,omitzero"`
	Timeout  Duration `json:"timeout,omitempty"` // of before, and of activate
	Drain    Duration `json:"drain,omitempty"`   // for open requests, and again from SIGTERM to SIGKILL
	Secrets  []string `json:"secrets,omitempty"` // variables whose values are stored secrets, or files on the host

	// The first keepers do not know the following fields. A field that is not set must stay out of the hash, so that revisions
	// keep their ids.
	Deactivate []string `json:"deactivate,omitempty"` // of the kind Files: it undoes activate when the service stops
	Writable   []string `json:"writable,omitempty"`   // folders of the revision that the service may write to
	Signal     Signal   `json:"signal,omitempty"`
	Switch     Switch   `json:"switch,omitempty"`

	Image     string             `json:"image,omitempty"` // an OCI layout in the release, or a registry's name
	Port      int                `json:"port,omitempty"`  // on which the container listens; 0: on $PORT
	Processes map[string]Process `json:"processes,omitempty"`
	Tasks     map[string]Task    `json:"tasks,omitempty"`
	Static    map[string]string  `json:"static,omitempty"` // folders of the release that the proxy serves, by the beginning of a path

	// Keepers of feature version 4 do not know the following fields.
	Args     []string          `json:"args,omitempty"`    // for the image's ENTRYPOINT, in place of its CMD
	Volumes  map[string]string `json:"volumes,omitempty"` // the path of each volume, by its name
	Limits   Limits            `json:"limits,omitzero"`   // of each container that has none of its own
	Protocol Protocol          `json:"protocol,omitempty"`
	Proxy    Proxy             `json:"proxy,omitzero"`

	// Keepers of feature version 5 do not know the following fields.
	ShmSize  Memory      `json:"shm_size,omitempty"` // of each container's /dev/shm; "": its memory limit, but at least 1GiB
	Hostname string      `json:"hostname,omitempty"` // of each container; "": with volumes, the environment's name
	Init     *bool       `json:"init,omitempty"`     // false: each long-running command is process 1 of its container
	Backup   BackupSteps `json:"backup,omitzero"`

	// Ignored has a sentence for each entry of the file that has no effect. NewRevision moves them to the revision.
	Ignored []string `json:"-"`
}

// Signal says which processes get SIGTERM. The zero value is SignalAll.
type Signal string

// The choices of Signal.
const (
	SignalAll  Signal = "all"
	SignalMain Signal = "main" // only the command's own process, which stops its children itself
)

// Switch says how one process of an HTTP service replaces another. The zero value is Beside.
type Switch string

// The choices of Switch.
const (
	Beside    Switch = "beside"
	StopFirst Switch = "stop-first" // the old process ends before the new one starts
)

// Health says when a candidate counts as healthy.
type Health struct {
	HTTP   string    `json:"http,omitempty"`   // a path that answers 2xx or 3xx; "": an HTTP service must accept connections
	Within Duration  `json:"within,omitempty"` // from its start to its first health
	Steady *Duration `json:"steady,omitempty"` // how long it must then stay healthy; never nil in a revision

	Host     string   `json:"host,omitempty"`     // the probe's Host header; "": its address
	Timeout  Duration `json:"timeout,omitempty"`  // of one probe; 0: 5 s, or Within for check
	Interval Duration `json:"interval,omitempty"` // between the probes of a steady instance; 0: 2 s, or 10 s for check
}

// File is one file of a release.
type File struct {
	Name       string `json:"name"`
	Size       int64  `json:"size"`
	Digest     string `json:"digest"` // "sha256:" and 64 hex digits
	Executable bool   `json:"executable,omitempty"`
}

// Revision is a release with its resolved settings. Every default is filled in.
type Revision struct {
	ID      string            `json:"id"` // see Seal
	Project string            `json:"project"`
	Version string            `json:"version"`
	Files   []File            `json:"files"` // sorted by name
	Service Service           `json:"service"`
	Listen  string            `json:"listen,omitempty"` // the public address, such as ":8080"
	Env     map[string]string `json:"env,omitempty"`
	Count   map[string]int    `json:"count,omitempty"`  // of the environment; Service.Processes has taken it over
	Pull    bool              `json:"pull,omitempty"`   // Service.Image is a registry's name
	Routed  bool              `json:"routed,omitempty"` // it has no Listen, and gets the requests of its environment's domains

	// Limits are those of the environment, by process. Service has taken them over.
	Limits map[string]Limits `json:"limits,omitempty"`

	// RedirectTo is the domain to which the environment's other domains lead.
	RedirectTo string `json:"redirect_to,omitempty"`

	// Uses names other environments. Addresses has the IP address and the port of each when the rollout began, and is no part of ID.
	Uses      map[string]string `json:"uses,omitempty"`
	Addresses map[string]string `json:"addresses,omitempty"`

	// ImageDigest is what that name has resolved to on the rollout's first host. It is no part of ID.
	ImageDigest string `json:"image_digest,omitempty"`

	// Ignored has a sentence for each entry of the service's file that has no effect. It is no part of ID.
	Ignored []string `json:"ignored,omitempty"`

	// Stored belongs to the instance that runs the revision, and is no part of ID. PostgreSQL fills it in when it stores a rollout.
	Stored StoredSecrets `json:"stored_secrets,omitzero"`
}

// StoredSecrets are the versions of stored secrets that an instance runs with.
type StoredSecrets struct {
	Instance string           `json:"instance"`
	Versions map[string]int64 `json:"versions"` // by name
	// Optional says that the revision has run without stored secrets, so a keeper that knows of none can run it with its files.
	Optional bool `json:"optional,omitempty"`
}

// Kind returns the kind of the service.
func (r Revision) Kind() Kind {
	switch {
	case !r.Service.HasProcess():
		return Files
	case !r.Service.HasWeb():
		return Worker
	case r.Listen == "" && !r.Routed:
		return Worker
	}
	return HTTP
}

// Seal returns the revision with its ID: the hash of the release's digests and the settings.
func (r Revision) Seal() Revision {
	bare := r
	bare.ID, bare.Stored, bare.ImageDigest = "", StoredSecrets{}, ""
	bare.Ignored, bare.Addresses = nil, nil
	r.ID = hashOf(bare)
	return r
}

// FilesDigest is the hash of a list of files. A host computes it from what it finds on its disk.
func FilesDigest(files []File) string { return hashOf(files) }

func hashOf[T any](v T) string {
	text, _ := json.Marshal(v) // strings, numbers and maps, whose keys it sorts
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// Step is how far a host has come in a rollout, or is to come. Each step includes those before it.
type Step string

// The steps, in order.
const (
	NoStep    Step = ""
	Staged    Step = "staged"    // the files are downloaded, verified and unpacked; secrets and disk are checked
	Prepared  Step = "prepared"  // the rollout, its candidate and the prior instance are synced to disk, and the token runs
	Ready     Step = "ready"     // `before` has succeeded, if this host was to run it
	Applied   Step = "applied"   // the candidate has started, and has been healthy for `steady`
	Verified  Step = "verified"  // its files are hashed again, and it is still healthy
	Committed Step = "committed" // the host has synced that it will not revert by itself
)

// Steps lists the steps in order.
func Steps() []Step { return []Step{NoStep, Staged, Prepared, Ready, Applied, Verified, Committed} }

// Reaches reports whether s is other or a later step.
func (s Step) Reaches(other Step) bool {
	for _, step := range Steps() {
		if step == other || step == s {
			return step == other
		}
	}
	return false
}
