// Which folders the proxy serves itself, and in which revisions it looks.

package keeper

import (
	"path"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// answers reports whether requests can be served from an instance.
func answers(i *wire.Instance) bool {
	return isHTTP(i) || i != nil && len(i.Revision.Service.Static) > 0
}

// listens reports whether an instance has a public port of its own.
func listens(i *wire.Instance) bool { return answers(i) && i.Revision.Listen != "" }

// mounts returns the static folders of the instance that serves. A page may come from an earlier revision, or from a
// candidate that another host serves already, so their files are found too.
func (e *environment) mounts(i *wire.Instance) (mounts []proxy.Mount) {
	others := slices.Clone(e.Recent)
	slices.Reverse(others)
	if r := e.active(); r != nil && e.Rollout.Step.Reaches(model.Staged) {
		others = append(others, r.Candidate.Revision.ID)
	}
	folder := func(id string) string { return path.Join(e.name, "revisions", id) }
	for _, m := range i.Revision.Service.Mounts() {
		mount := proxy.Mount{Prefix: m.Prefix, Folder: m.Folder, Revisions: []string{folder(i.Revision.ID)}, Mutable: i.Revision.Service.WritesTo(m.Folder)}
		for _, id := range others {
			if m.Prefix != "/" && id != i.Revision.ID { // a page that was deleted must be gone
				mount.Revisions = append(mount.Revisions, folder(id))
			}
		}
		mounts = append(mounts, mount)
	}
	return mounts
}
