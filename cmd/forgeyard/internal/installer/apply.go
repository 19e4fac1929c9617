// Applying a plan.

package installer

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Apply renews the certificates that are due, starts the daemons that do not run, and then changes one host at a time:
// daemons with the leader last, agents, and the hosts of services. It stops at the first host that fails.
func (in Installer) Apply(ctx context.Context, p Plan, overwrite bool) error {
	if err := cmp.Or(p.refusal(), in.keepKeys(p)); err != nil {
		return err
	}
	unlock, err := in.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err := in.renewDue(ctx, p); err != nil {
		return err
	}
	if err := errors.Join(in.prepareTickets(ctx, p), in.prepareImage(ctx, p)); err != nil {
		return err
	}
	options := []string{"--uid", strconv.Itoa(freeUID(p))}
	if overwrite {
		options = append(options, "--overwrite")
	}
	pushed := map[string]bool{}
	push := func(h HostPlan) error {
		if pushed[h.Host] || !h.writes() {
			return nil
		}
		pushed[h.Host] = true
		in.Note("%s: installing", h.Host)
		return in.push(ctx, h, options...)
	}
	if err := in.startDaemons(ctx, p, push); err != nil {
		return err
	}
	// This command may be what fixes a fleet that does not answer, so the fleet is asked again at the end.
	untrusted := in.trustAgents(ctx, p)
	for _, r := range setup.Roles() {
		unit := r.Units()[len(r.Units())-1]
		for _, h := range in.inOrder(ctx, p, r) {
			if err := push(h); err != nil {
				return err
			}
			var err error
			if slices.Contains(h.Restart, unit) {
				err = in.restart(ctx, h.Host, r)
			} else if r != setup.Daemon && len(h.Start) > 0 {
				err = in.await(ctx, h.Host, r, process{})
			}
			if err != nil {
				return err
			}
		}
	}
	if err := in.completeVoters(ctx, p); err != nil || untrusted == nil {
		return err
	}
	return in.trustAgents(ctx, p)
}

// startDaemons starts all daemons before it waits for any, because a single daemon may have no quorum. The exception is the
// first daemon of a new cluster, which must be ready before the others can join it.
func (in Installer) startDaemons(ctx context.Context, p Plan, push func(HostPlan) error) error {
	var starting []HostPlan
	for _, h := range p.Hosts {
		if !slices.Contains(h.Start, setup.DaemonUnit) {
			continue
		}
		if !h.state.member && in.Tickets().Founds(h.Host) {
			starting = slices.Insert(starting, 0, h)
		} else {
			starting = append(starting, h)
		}
	}
	for _, h := range starting {
		if err := push(h); err != nil {
			return err
		}
		if !h.state.member && in.Tickets().Founds(h.Host) {
			if err := in.await(ctx, h.Host, setup.Daemon, process{}); err != nil {
				return err
			}
		}
	}
	for _, h := range starting {
		if err := in.await(ctx, h.Host, setup.Daemon, process{}); err != nil {
			return err
		}
	}
	return nil
}

// prepareTickets gives new daemons fresh tickets. It refuses a member that has lost its data: it could vote twice in one term.
func (in Installer) prepareTickets(ctx context.Context, p Plan) error {
	empty := slices.DeleteFunc(slices.Clone(p.Hosts), func(h HostPlan) bool { return !in.Has(h.Host, setup.Daemon) || h.state.member })
	if len(empty) == 0 {
		return nil
	}
	tickets := in.Tickets()
	tickets.Restoring = in.Restoring
	waiting, err := tickets.Write(ctx)
	if refusal := (*cluster.Error)(nil); errors.As(err, &refusal) && len(empty) == len(in.Hosts) && in.Restoring == nil {
		return refusal.Hinted("check PostgreSQL and the URLs in %s; %s", filepath.Join(in.Dir, "postgres"), recoveryAdvice)
	} else if err != nil {
		return err
	}
	for _, h := range empty {
		if !slices.Contains(waiting, h.Host) && h.state.files[nodeKeyPath] == "" {
			refusal := errBlocked.Because("%s has been a member, and has lost its data; no machine was changed", h.Host)
			if 2*(len(empty)-len(waiting)) >= len(in.Hosts)-len(waiting) { // no quorum is left that could remove the member
				return refusal.Hinted(recoveryAdvice)
			}
			return refusal.Hinted("replace it: forgeyard fleet remove %s --lost --yes, then forgeyard fleet add daemon %[1]s", h.Host)
		}
	}
	return nil
}

// prepareImage makes sure that a new host gets the same binary as the daemons, in whichever way they were upgraded.
func (in Installer) prepareImage(ctx context.Context, p Plan) error {
	if !slices.ContainsFunc(p.Hosts, func(h HostPlan) bool { return h.New }) {
		return nil
	}
	daemons, err := in.Plan(ctx, in.Hosts, false)
	if err != nil {
		return err
	}
	live := in.liveImage(daemons)
	image, err := os.ReadFile(in.HostFiles().Image())
	if live == "" {
		return err
	}
	if setup.Digest(image) != live {
		from := daemons.Hosts[slices.IndexFunc(daemons.Hosts, func(h HostPlan) bool { return h.Image == live })].Host
		in.Note("fetching the binary that the daemons run from %s", from)
		if image, err = run(ctx, from, "fetch", nil); err != nil || setup.Digest(image) != live {
			return errHost.Wrap(err, "%s: its binary cannot be fetched", from)
		}
	}
	return in.HostFiles().SetImage(image)
}

// freeUID returns the id of a system user that no host uses. Distributions assign ids downwards from 999 and upwards from 100,
// so hosts that are added later are unlikely to use it either.
func freeUID(p Plan) int {
	uid := 700
	for uid < 799 && slices.ContainsFunc(p.Hosts, func(h HostPlan) bool { return h.state.facts["taken "+strconv.Itoa(uid)] }) {
		uid++
	}
	return uid
}

// push runs the host's install.sh. Only a new host is sent the binary.
func (in Installer) push(ctx context.Context, h HostPlan, options ...string) error {
	var folder bytes.Buffer
	archive, files := tar.NewWriter(&folder), os.DirFS(in.HostDir(h.Host))
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || name == "forgeyard" && !h.New {
			return err
		}
		content, err := fs.ReadFile(files, name)
		if err == nil {
			err = archive.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content))})
		}
		if err == nil {
			_, err = archive.Write(content)
		}
		return err
	})
	if err := errors.Join(err, archive.Close()); err != nil {
		return err
	}
	out, err := in.change(ctx, h.Host, "install", &folder, options...)
	for line := range strings.Lines(out) {
		if !strings.HasSuffix(line, "needs a restart\n") { // that comes next
			in.Note("%s: %s", h.Host, strings.TrimSpace(line))
		}
	}
	return err
}
