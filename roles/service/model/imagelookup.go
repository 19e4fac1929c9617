// This file defines the documents with which a client learns which image a registry's tag means to an environment's hosts.

package model

import (
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// ErrImageLookup means that no host could resolve a registry's tag.
var ErrImageLookup = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-016", Message: "no host could resolve the image's tag"}

// ImageLookupRequest asks one host of an environment to pull an image, and to report its digest.
type ImageLookupRequest struct {
	// ID is a random text of up to 64 characters. Repeating the request with the same ID continues the lookup.
	ID    string `json:"id"`
	Image string `json:"image"`
	// Hosts holds the labels that the environment is about to get. They count only if the caller may store them.
	// Without them, an environment that does not exist yet has all hosts.
	Hosts []string `json:"hosts,omitempty"`
	// Version optionally names a release whose digest of this image is returned too.
	Version string `json:"version,omitempty"`
}

// LookupState is the state of an ImageLookup.
type LookupState string

// These are the values of LookupState.
const (
	LookupResolved LookupState = "resolved"
	LookupPulling  LookupState = "pulling"
	LookupNoHost   LookupState = "no-host" // no host of the environment answers
)

// ImageLookup is the response to an ImageLookupRequest.
type ImageLookup struct {
	Meta
	State  LookupState `json:"state"`
	Host   string      `json:"host,omitempty"`
	Reason string      `json:"reason,omitempty"` // why no host answers
	Digest string      `json:"digest,omitempty"` // the digest to which the tag points now
	Bound  string      `json:"bound,omitempty"`  // the digest to which the request's version is bound, if any
}

// PlatformPrefix begins the entry of Host.Capabilities that names the host's platform.
const PlatformPrefix = "platform="

// Platform returns the platform of the host's images, such as linux/arm64. It returns "" if the keeper has never
// connected.
func (h Host) Platform() string {
	for _, c := range h.Capabilities {
		if platform, ok := strings.CutPrefix(c, PlatformPrefix); ok {
			return platform
		}
	}
	return ""
}
