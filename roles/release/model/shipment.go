// This file contains the documents with which forgeyard ship recognises commits, images and layers.

package model

import (
	"cmp"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/forgeyard/forgeyard/cluster/access"
	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Commit is the Git commit from which a release was made, as stated by whoever created the release.
type Commit struct {
	ID     string `json:"id"` // 40 or 64 hexadecimal digits in lower case
	Title  string `json:"title,omitempty"`
	Author string `json:"author,omitempty"`
	// Pipeline is the number of the CI pipeline. Within one Repository, a later pipeline has a higher number.
	Pipeline   int64  `json:"pipeline,omitempty"`
	Repository string `json:"repository,omitempty"`
}

var commitID = lazyregexp.New(`^([0-9a-f]{40}|[0-9a-f]{64})$`)

// Check returns ErrName if a field is not valid. A nil Commit is valid.
func (c *Commit) Check() error {
	const maxText = 4096
	if c == nil {
		return nil
	}
	if !commitID.MatchString(c.ID) {
		return ErrName.Because("%.80q is not the full hash of a commit", c.ID).Hinted("use the output of: git rev-parse HEAD")
	}
	if text := c.Title + c.Author + c.Repository; len(text) > maxText || strings.ContainsFunc(text, unicode.IsControl) {
		return ErrName.Because("a commit's title, author and repository must have at most %d bytes together, and no control characters", maxText)
	}
	return nil
}

// CheckImageName returns ErrName unless name is empty, or could be the name of an image.
func CheckImageName(name string) error {
	const maxName = 512
	if len(name) > maxName || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return ErrName.Because("%.80q is not the name of an image", name).Hinted("write it like shop:1.4, or leave it out")
	}
	return nil
}

// Image describes the OCI layout of a release. A daemon has verified it against the stored bytes.
type Image struct {
	Folder string          `json:"folder"`
	ID     artifact.Digest `json:"id"` // the image's ID, which depends neither on the format of the manifests nor on the compression of the layers
	Layers []Layer         `json:"layers"`
}

// Layer is a stored layer of an image.
type Layer struct {
	DiffID    artifact.Digest `json:"diff_id"` // the digest of its uncompressed bytes
	Digest    artifact.Digest `json:"digest"`
	Size      int64           `json:"size"`
	MediaType string          `json:"media_type"`
}

// ShipmentPlan is what a client needs to know before it ships a release to an environment.
type ShipmentPlan struct {
	Meta
	// Permissions lists which of release.create, env.deploy and release.promote the caller has for this project and environment.
	Permissions []string `json:"permissions"`
	// Maintenance is the cluster's maintenance state. It is set only if that state prevents shipping a release.
	Maintenance string `json:"maintenance,omitempty"`

	Files  []artifact.Digest `json:"files,omitempty"`  // the files of the project's 20 newest releases, which need no upload
	Layers []Layer           `json:"layers,omitempty"` // the image layers of the project's 20 newest releases, newest first

	RolledBack *RolledBackVersion `json:"rolled_back,omitempty"` // set if the environment has rolled the given commit back
	Current    []CommittedVersion `json:"current,omitempty"`     // the live and pending versions whose Git commit is known

	// Images lists the container images of the environment's stored rollouts. They are sorted by the time at which each first went live, newest first.
	Images []DeployedImage `json:"images,omitempty"`
	// Withdrawn lists the recent images that were rolled back or undone. A client ships one again only if the user has named it.
	Withdrawn []DeployedImage `json:"withdrawn,omitempty"`

	// Live is nil if the environment has never served, or if the caller lacks env.read.
	Live *LiveService `json:"live,omitempty"`
}

var errOutdated = &access.Fault{
	Status: http.StatusConflict, Code: "FY-REL-016", Message: "the commit was rolled back, or a newer pipeline has already deployed",
}

// CheckCommit returns an error if this commit must not be deployed, because it was rolled back or a newer CI pipeline has superseded it.
func (p ShipmentPlan) CheckCommit(c *Commit, environment string) error {
	if c == nil {
		return nil
	}
	if bad := p.RolledBack; bad != nil {
		return errOutdated.Because("commit %.7s was rolled back in %s, as version %s: %s", c.ID, environment, bad.Version, bad.Reason).
			Hinted("push a fix; to try that version again: forgeyard env deploy %s %s --wait-for-watch", environment, bad.Version)
	}
	for _, current := range p.Current {
		other := current.Commit
		ordered := c.Pipeline > 0 && other.Repository == c.Repository
		if ordered && other.Pipeline > c.Pipeline && other.ID != c.ID {
			return errOutdated.Because("pipeline %d of %s is older than pipeline %d, which has shipped commit %.7s to %s as version %s",
				c.Pipeline, cmp.Or(c.Repository, "this repository"), other.Pipeline, other.ID, environment, current.Version).
				Hinted("nothing was deployed; to go back on purpose: forgeyard env rollback %s", environment)
		}
	}
	return nil
}

// LiveService describes the service that is live in an environment, or that was live until the environment was stopped.
type LiveService struct {
	Rollout string         `json:"rollout"`
	Version string         `json:"version"`
	Image   string         `json:"image,omitempty"`  // a folder of the release, or a name in a registry
	Pulled  bool           `json:"pulled,omitempty"` // true if Image names an image in a registry, rather than a folder of the release
	Port    int            `json:"port,omitempty"`
	Health  service.Health `json:"health,omitzero"`
	File    []byte         `json:"file,omitempty"` // the content of the service's file, if the request has asked for it
}

// DeployedImage is an image that has been live in an environment.
type DeployedImage struct {
	ID      string    `json:"id"`             // the ID of an uploaded image, or the name of one in a registry
	Version string    `json:"version"`        // the last version that used this image
	Since   time.Time `json:"since"`          // when the first release with this image was created
	Live    bool      `json:"live,omitempty"` // Live is true if the environment runs this image, or ran it until it was stopped.
}

// RolledBackVersion identifies a release that was built from a given commit, went live in an
// environment, and was rolled back. If there are several, it is the latest.
type RolledBackVersion struct {
	Version string `json:"version"`
	Reason  string `json:"reason"`
}

// CommittedVersion is a release's version together with its Git commit.
type CommittedVersion struct {
	Version string `json:"version"`
	Commit  Commit `json:"commit"`
}
