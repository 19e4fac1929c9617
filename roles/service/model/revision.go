// Package model defines the API types of environments, hosts and rollouts, and validates the two files that configure a
// service: service.yaml ([Service]) and an environment's file ([Settings]). It does no I/O.
//
// Start reading at [Revision], which is everything that a host needs to run one version of a service.
package model

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// Duration is a duration that is encoded as text, such as "90s".
type Duration = runs.Duration

// Kind says how a host switches from one revision to the next.
type Kind string

// These are the kinds of service.
const (
	HTTP   Kind = "http"   // the new process starts next to the old one, and then the proxy switches
	Worker Kind = "worker" // In a rollout of a Worker, the old process stops before the new one starts.
	Files  Kind = "files"  // the symlink `current` is replaced, and then the service's `activate` command runs
)

// Service is the content of service.yaml, which is a file of the release. Its commands run in the revision's folder.
type Service struct {
	Run      []string `json:"run,omitempty"`      // the command; it must listen on $PORT if the environment receives requests
	Unpack   string   `json:"unpack,omitempty"`   // an archive in the release: .tar, .tar.gz, .tgz or .tar.zst
	Before   []string `json:"before,omitempty"`   // a command that runs on one host, before the new revision starts anywhere
	Activate []string `json:"activate,omitempty"` // for a service that consists only of files: a command that runs after they are replaced
	Check    []string `json:"check,omitempty"`    // for a service that consists only of files: the command that checks its health
	Health   Health   `json:"health,omitzero"`
	Timeout  Duration `json:"timeout,omitempty"` // the timeout of Before and of Activate
	Drain    Duration `json:"drain,omitempty"`   // how long open requests may take to finish, and also the time from SIGTERM to SIGKILL
	Secrets  []string `json:"secrets,omitempty"` // variables whose values come from stored secrets, or from files on the host

	// From here on, an unset field must be omitted from the hash, so that existing revisions keep their ids.
	Deactivate []string `json:"deactivate,omitempty"` // for a service that consists only of files: undoes Activate when it stops
	Writable   []string `json:"writable,omitempty"`   // folders of the revision that the service may write to
	Signal     Signal   `json:"signal,omitempty"`
	Switch     Switch   `json:"switch,omitempty"`

	Image     string             `json:"image,omitempty"` // the path of an OCI layout in the release, or a registry image name
	Port      int                `json:"port,omitempty"`  // the port on which the container listens; defaults to $PORT
	Processes map[string]Process `json:"processes,omitempty"`
	Tasks     map[string]Task    `json:"tasks,omitempty"`
	Static    map[string]string  `json:"static,omitempty"` // folders that the proxy serves, by URL path prefix

	Args     []string          `json:"args,omitempty"`    // arguments for the image's ENTRYPOINT, instead of its CMD
	Volumes  map[string]string `json:"volumes,omitempty"` // the path of each volume, by its name
	Limits   Limits            `json:"limits,omitzero"`   // the limits of each container that sets none of its own
	Protocol Protocol          `json:"protocol,omitempty"`
	Proxy    Proxy             `json:"proxy,omitzero"`

	// ShmSize is the size of each container's /dev/shm. The default is the container's memory limit or 1GiB, whichever
	// is larger.
	ShmSize Memory `json:"shm_size,omitempty"`
	// Hostname is the host name of each container. For a service with volumes it defaults to the environment's name.
	Hostname string `json:"hostname,omitempty"`
	// Init set to false runs each long-running command as PID 1 of its container, without an init process.
	Init   *bool       `json:"init,omitempty"`
	Backup BackupSteps `json:"backup,omitzero"`

	// Ignored holds a warning for each entry of the file that has no effect. NewRevision moves these to the revision.
	Ignored []string `json:"-"`
}

// Signal says which processes receive SIGTERM. The zero value means SignalAll.
type Signal string

// These are the values of Signal.
const (
	SignalAll  Signal = "all"
	SignalMain Signal = "main" // only the command's own process, which must stop its children itself
)

// Switch says how an HTTP service's new process replaces the old one. The zero value means Beside: the
// new process starts while the old one is still running.
type Switch string

// These are the ways in which a rollout can replace the old process with the new one.
const (
	Beside    Switch = "beside"
	StopFirst Switch = "stop-first" // the old process exits before the new one starts
)

// Health says when a process counts as healthy.
type Health struct {
	// HTTP is a path that must respond with 2xx or 3xx. If it is empty, an HTTP service only has to accept connections.
	HTTP string `json:"http,omitempty"`
	// Within is how long the process may take, from its start, to become healthy for the first time.
	Within Duration `json:"within,omitempty"`
	// Steady is how long the process must stay healthy after it first becomes healthy. It is never nil in a revision.
	Steady *Duration `json:"steady,omitempty"`

	// Host is the Host header of the probe. It defaults to the environment's first domain, or else to the address that is probed.
	Host string `json:"host,omitempty"`
	// Timeout limits one probe. It defaults to 5 s, or to Within for the command `check`.
	Timeout Duration `json:"timeout,omitempty"`
	// Interval is the time between probes once the process is steady. It defaults to 2 s, or to 10 s for the command
	// `check`.
	Interval Duration `json:"interval,omitempty"`

	// Command runs in the process's container, like an image's HEALTHCHECK, and must exit with 0. Its Timeout and Interval
	// default to 30 s. It is a pointer so that Health stays comparable.
	Command *[]string `json:"command,omitempty"`
	// FrontPage requires the web process to answer GET / with a status below 500. The HTTP field takes precedence.
	FrontPage *bool `json:"front_page,omitempty"`
}

// ChecksFrontPage returns the value of h.FrontPage, which defaults to false.
func (h Health) ChecksFrontPage() bool { return h.FrontPage != nil && *h.FrontPage }

// Visitor says how a visitor reaches a service.
type Visitor struct {
	Domain string `json:"domain,omitempty"` // "" if the environment has no domain
	HTTPS  bool   `json:"https,omitempty"`
	// FollowsRedirects makes health.front_page follow redirects to the same host and to OwnDomains. It is false for a
	// release that was live before feature version 12.
	FollowsRedirects bool `json:"follows_redirects,omitempty"`
	// OwnDomains lists the domains whose requests reach the service, if FollowsRedirects is set. Spaces separate them,
	// so that a Visitor stays comparable.
	OwnDomains string `json:"own_domains,omitempty"`
	// OwnPaths and OtherPaths list the paths of those domains that routes give to this service, and to others. The
	// longest one that contains a path decides. Spaces separate them.
	OwnPaths   string `json:"own_paths,omitempty"`
	OtherPaths string `json:"other_paths,omitempty"`
}

// GeneratedMarker is the name of a file in each release whose service.yaml was generated by forgeyard ship.
const GeneratedMarker = "service.generated"

// File is one file of a release.
type File struct {
	Name       string `json:"name"`
	Size       int64  `json:"size"`
	Digest     string `json:"digest"` // "sha256:" and 64 hex digits
	Executable bool   `json:"executable,omitempty"`
}

// Revision is a release combined with an environment's settings. All defaults are filled in.
type Revision struct {
	ID      string            `json:"id"` // the hash of the release and the settings, computed by the method Seal
	Project string            `json:"project"`
	Version string            `json:"version"`
	Files   []File            `json:"files"` // sorted by name
	Service Service           `json:"service"`
	Listen  string            `json:"listen,omitempty"` // the public address, such as ":8080"
	Env     map[string]string `json:"env,omitempty"`
	Count   map[string]int    `json:"count,omitempty"`  // the environment's number of copies for each process, already applied to Service.Processes
	Pull    bool              `json:"pull,omitempty"`   // whether Service.Image is a name in a registry
	Routed  bool              `json:"routed,omitempty"` // whether it receives requests by domain name instead of on a Listen address of its own

	// Limits holds the environment's limits by process. They are already applied to Service.
	Limits map[string]Limits `json:"limits,omitempty"`

	// RedirectTo is the domain to which the environment's other domains redirect.
	RedirectTo string `json:"redirect_to,omitempty"`

	// Uses names the other environments that the service connects to. Addresses holds their IP addresses
	// and ports at the start of the rollout. Addresses does not affect the revision's ID.
	Uses      map[string]string `json:"uses,omitempty"`
	Addresses map[string]string `json:"addresses,omitempty"`

	// External is set for a database elsewhere. The hosts then run no process.
	External *External `json:"external,omitempty"`

	// Offline lets the commands connect only to the environments in Uses.
	Offline bool `json:"offline,omitempty"`

	// Scrub applies to each restore. Yields makes its containers the first to lose the processor, or to be killed.
	// SeedOf names the original of a database that previews share a seed of.
	Scrub  *Scrub `json:"scrub,omitempty"`
	Yields bool   `json:"yields,omitempty"`
	SeedOf string `json:"seed_of,omitempty"`

	// ImageDigest is the digest of a registry's image, to which the release is bound. It is not part of ID.
	ImageDigest string `json:"image_digest,omitempty"`

	// Visitor is the visitor that the health probes imitate. It is nil for a release that was live before feature version 11. It is not part of ID.
	Visitor *Visitor `json:"visitor,omitempty"`

	// Ignored holds a warning for each entry of the service's file that has no effect. It is not part of ID.
	Ignored []string `json:"ignored,omitempty"`

	// Stored records which versions of the secrets the revision runs with. It can differ between two starts of the same
	// revision, so it is not part of ID. PostgreSQL fills it in when it stores a rollout.
	Stored StoredSecrets `json:"stored_secrets,omitzero"`
}

// StoredSecrets records the versions of the stored secrets with which a revision was started.
type StoredSecrets struct {
	Instance string           `json:"instance"`
	Versions map[string]int64 `json:"versions"` // by the secret's name
	// Optional is true if the revision has previously run without stored secrets. A host that does not
	// support stored secrets is therefore allowed to use its local secret files instead.
	Optional bool `json:"optional,omitempty"`
}

// Kind returns the kind of the service.
func (r Revision) Kind() Kind {
	switch {
	case !r.Service.HasProcess(), r.External != nil:
		return Files
	case !r.Service.HasWeb():
		return Worker
	case r.Listen == "" && !r.Routed:
		return Worker
	}
	return HTTP
}

// Seal returns the revision with its ID set to the hash of the release's digests and the settings.
func (r Revision) Seal() Revision {
	bare := r
	bare.ID, bare.Stored, bare.ImageDigest = "", StoredSecrets{}, ""
	bare.Ignored, bare.Addresses, bare.Visitor = nil, nil, nil
	r.ID = hashOf(bare)
	return r
}

// FilesDigest returns the hash of a list of files. A host computes it from the files on its disk, to verify them.
func FilesDigest(files []File) string { return hashOf(files) }

func hashOf[T any](v T) string {
	text, _ := json.Marshal(v) // Marshal cannot fail for these types. It sorts the keys of maps, so the hash is stable.
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// Step is a stage of a rollout that a host has reached, or is told to reach. Each step implies the earlier ones.
type Step string

// These are the steps of a rollout on one host, in order.
const (
	NoStep    Step = ""
	Staged    Step = "staged"    // the files are downloaded, verified and unpacked; secrets and disk are checked
	Prepared  Step = "prepared"  // the old and new revisions are recorded on disk, and a timer will revert the rollout if it is not finished
	Ready     Step = "ready"     // the service's `before` command has succeeded, if this host was chosen to run it
	Applied   Step = "applied"   // the new revision has started, and has stayed healthy for the time health.steady
	Verified  Step = "verified"  // its files have been hashed again, and it is still healthy
	Committed Step = "committed" // the host has durably recorded that it will not revert by itself
)

// Steps returns the steps in order.
func Steps() []Step { return []Step{NoStep, Staged, Prepared, Ready, Applied, Verified, Committed} }

// Reaches reports whether s equals the given step or comes after it.
func (s Step) Reaches(other Step) bool {
	for _, step := range Steps() {
		if step == other || step == s {
			return step == other
		}
	}
	return false
}
