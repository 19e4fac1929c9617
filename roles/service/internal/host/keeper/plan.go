// This file decides which instances run and which of them serves, in pure functions of the state.

package keeper

import (
	"net"
	"path"
	"slices"
	"strconv"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// intent lists the instances of an environment that this host needs, for the live rollout and for any rollout in progress. Each instance may be nil.
type intent struct {
	candidate *wire.Instance // the new instance of the active rollout
	staged    bool           // the candidate's files are on the host
	applying  *wire.Instance // the candidate if it should be running by now, and otherwise nil
	traffic   bool           // the candidate gets requests before it is live

	base       *wire.Instance
	recent     []string       // the revisions that were most recently live here, oldest first
	converging *wire.Instance // a newer live instance that the host is switching to, once its files are staged
	finalizing *wire.Instance // finalizing is the candidate of a rollout in which this host took part, once that rollout has gone live.
	move       *ports.Move    // the change of port that a newer live instance requires
	prior      *wire.Instance // The field "prior" is the instance to roll back to if the live one fails during its watch period.

	closed bool // whether to keep all requests away from the running instance
	// booting is true while the start of the live instance is delayed. The keeper may be waiting for the
	// coordinator's first order, for a newer live revision, or for the environments under `uses`.
	booting bool
}

// plan combines the instances that should run (the intent) with those that are running now.
type plan struct {
	intent
	serving   *wire.Instance
	exclusive bool // exclusive is true while a process that must exit before its replacement starts is still stopping.
	workersOf string
	running   map[string]bool // whether each running instance is healthy, by id
}

// overlaps reports whether instance i may run alongside another instance during a switch. It may not if the old or the new
// revision sets `switch: stop-first`. Either is enough, because two revisions that compete for a lock do so in a rollback too.
func (p plan) overlaps(i *wire.Instance) bool {
	return isHTTP(i) && !p.exclusive && !slices.ContainsFunc([]*wire.Instance{i, p.base, p.applying, p.converging, p.serving}, stopsFirst)
}

// target returns the instance that is to serve, or nil.
func (p plan) target() *wire.Instance {
	switch {
	case p.applying != nil && (!p.overlaps(p.applying) || p.traffic):
		return p.applying
	case p.converging != nil && !p.overlaps(p.converging):
		return p.converging
	case p.booting:
		return nil
	}
	return p.base
}

// wanted returns the instances that are to run, by id.
func (p plan) wanted() map[string]*wire.Instance {
	wanted, target := map[string]*wire.Instance{}, p.target()
	start := func(i *wire.Instance) {
		if p.overlaps(i) {
			wanted[i.ID] = i
		}
	}
	keep := func(i *wire.Instance) {
		if i == nil {
			return
		}
		if _, running := p.running[i.ID]; running {
			start(i)
		}
	}
	if target != nil {
		wanted[target.ID] = target
	}
	start(p.applying)
	start(p.converging)
	keep(p.candidate)
	if p.overlaps(target) {
		keep(p.base)
		keep(p.prior)
		if p.serving != nil {
			wanted[p.serving.ID] = p.serving // Keep the serving instance until the target is healthy.
		}
	}
	return wanted
}

// workersTarget returns the instance whose worker processes should run, or nil. During a rollout, the old workers keep
// running until the candidate's web process is healthy. A candidate that cannot start therefore never interrupts them.
func (p plan) workersTarget() *wire.Instance {
	switch {
	case p.applying != nil && (p.workersOf == p.applying.ID || p.running[p.applying.ID]):
		return p.applying
	case p.finalizing != nil && p.workersOf == p.finalizing.ID:
		return p.finalizing
	}
	return p.target()
}

// route returns how the proxy treats the requests for an instance. If hold is true, requests wait briefly for its process to start.
func (in intent) route(environment string, i *wire.Instance, hold bool) routes.Route {
	rev := i.Revision
	return routes.Route{
		Hold: hold, Static: in.mounts(environment, i), Protocol: rev.Service.Protocol,
		Version: rev.Version, Settings: rev.Service.Proxy, RedirectTo: rev.RedirectTo,
		HealthPath: rev.Service.Health.HTTP, PrivatePort: privatePort(rev.Listen),
	}
}

// privatePort returns the port number of a `listen` setting that uses the host's private address. It returns 0 for any other setting.
func privatePort(listen string) (number int) {
	if _, port, err := net.SplitHostPort(listen); err == nil && model.ListensPrivately(listen) {
		number, _ = strconv.Atoi(port) // The error is ignored, because the daemon has validated the port.
	}
	return number
}

// mounts returns the static folders that the proxy serves for instance i. As fallbacks, it adds the folders of recent revisions and of
// the candidate, which another host may already be serving. A page that a visitor loaded from one of those may still request its assets.
func (in intent) mounts(environment string, i *wire.Instance) (mounts []routes.Mount) {
	others := slices.Clone(in.recent)
	slices.Reverse(others)
	if in.staged {
		others = append(others, in.candidate.Revision.ID)
	}
	folder := func(id string) string { return path.Join(environment, "revisions", id) }
	for _, m := range i.Revision.Service.Mounts() {
		mount := routes.Mount{Prefix: m.Prefix, Folder: m.Folder, Revisions: []string{folder(i.Revision.ID)}, Mutable: i.Revision.Service.WritesTo(m.Folder)}
		for _, id := range others {
			// Fall back to other revisions' files, except for the folder that is mounted at "/". A page that was
			// deleted there must not be served again.
			if m.Prefix != "/" && id != i.Revision.ID {
				mount.Revisions = append(mount.Revisions, folder(id))
			}
		}
		mounts = append(mounts, mount)
	}
	return mounts
}

func isHTTP(i *wire.Instance) bool  { return i != nil && i.Revision.Kind() == model.HTTP }
func isFiles(i *wire.Instance) bool { return i != nil && i.Revision.Kind() == model.Files }

func stopsFirst(i *wire.Instance) bool {
	return i != nil && i.Revision.Service.Switch == model.StopFirst
}

// answers reports whether requests can be served from an instance.
func answers(i *wire.Instance) bool {
	return isHTTP(i) || i != nil && len(i.Revision.Service.Static) > 0
}

// listens reports whether an instance has a public port of its own.
func listens(i *wire.Instance) bool { return answers(i) && i.Revision.Listen != "" }
