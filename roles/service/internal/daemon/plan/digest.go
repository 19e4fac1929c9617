// This file gives a rollout the digest of its image. A release is bound to one digest, because a registry's tag can move.

package plan

import (
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Binding binds the release of a rollout to a digest. Storing it fails if another rollout has just bound the release to a different one.
type Binding struct{ Rollout, Digest string }

// bind makes all hosts of the rollout, and all later rollouts of its release, use the digest.
func (p *rolloutPlanner) bind(r *record.Rollout, digest string) {
	r.Progress.ImageDigest, r.Revision.ImageDigest = digest, digest
	p.binding = &Binding{r.ID, digest}
}

// adoptKnownDigest lets a rollout begin with the digest that its release names or is bound to. Without one, its first host resolves the tag.
func (p *rolloutPlanner) adoptKnownDigest(r *record.Rollout) {
	switch _, named, _ := strings.Cut(r.Revision.Service.Image, "@"); {
	case !r.Revision.Unresolved():
	case imageDigest.MatchString(named):
		p.bind(r, named)
	case r.BoundDigest != "":
		p.bind(r, r.BoundDigest)
	}
}

// adoptResolved continues a rollout whose first host has resolved the tag.
func (p *rolloutPlanner) adoptResolved(r *record.Rollout) {
	resolved := p.Reports[r.Progress.Hosts[0]].Image
	if r.BoundDigest != "" && r.BoundDigest != resolved {
		// The host has checked the wrong image and copied its static files, so it must start over.
		p.revert(r, failure{
			reason:    "the tag moved while another environment was pulling this version; repeat the command to get the same image",
			blameless: true,
		})
		return
	}
	p.bind(r, resolved)
	p.enter(r, model.Stage)
}
