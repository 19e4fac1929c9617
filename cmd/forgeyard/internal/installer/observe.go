// This file gathers the facts that a plan needs. It never changes the fleet.

package installer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// parallelLogins limits concurrent ssh logins. It is below the number that a jump host's sshd allows by default.
const parallelLogins = 8

type observer struct{ in Installer }

// facts collects the current state of the given machines and of all daemons.
func (o observer) facts(ctx context.Context, hosts []string) (plan.Facts, error) {
	folder := o.in.Folder
	f := plan.Facts{
		Dropped: folder.Dropped(), KeysFile: folder.SecretKeys().File(), HasBackup: folder.Backup().HasRecoveryFile(),
		Notes: append(folder.Certificates().AuthorityNotes(), folder.AddressNotes()...),
	}
	f.UseThisFolder = o.in.UseThisFolder
	var err error
	if f.Versions, err = setup.ReadVersions(folder.Dir); err != nil {
		return f, err
	}
	f.Admin, _ = folder.Certificates().Admin() // An error is ignored, because the first API call reports an unreadable certificate.
	all := slices.DeleteFunc(folder.Machines(), func(host string) bool { return !slices.Contains(hosts, host) && !folder.Has(host, setup.Daemon) })
	found := make([]plan.Machine, len(all))
	var looks errgroup.Group
	looks.SetLimit(parallelLogins)
	for i, host := range all {
		looks.Go(func() (err error) {
			found[i], err = o.machine(ctx, host)
			return err
		})
	}
	if err := errors.Join(looks.Wait(), ctx.Err()); err != nil {
		return f, err
	}
	for _, m := range found {
		if slices.Contains(hosts, m.Host) {
			f.Machines = append(f.Machines, m)
		}
		if m.Has(setup.Daemon) {
			f.Daemons = append(f.Daemons, m)
		}
	}
	return f, nil
}

// identify returns what the fleet's folder records about a machine, even one that fleet.yaml no longer lists.
func (o observer) identify(host string) plan.Machine {
	folder := o.in.Folder
	return plan.Machine{
		Host: host, Issued: folder.Installed(host), Owner: folder.HostFiles().Owner(host), Released: folder.HostFiles().Released(host),
		Roles: slices.DeleteFunc(setup.Roles(), func(r setup.Role) bool { return !folder.Has(host, r) }),
	}
}

func (o observer) machine(ctx context.Context, host string) (plan.Machine, error) {
	m, folder := o.identify(host), o.in.Folder
	m.Notes = folder.HostFiles().DockerNotes(host)
	for _, path := range folder.HostFiles().Overrides(host) {
		m.Notes = append(m.Notes, path+" was edited, so it no longer follows the fleet's description; delete it to have it generated")
	}
	manifest, err := folder.HostFiles().Manifest(host)
	if err != nil {
		return m, err
	}
	for _, file := range manifest {
		content, err := os.ReadFile(filepath.Join(folder.HostDir(host), file.Source))
		if err != nil {
			return m, err
		}
		m.Files = append(m.Files, plan.File{File: file, Content: content})
	}
	if m.Certificates, err = folder.Certificates().Of(host); err != nil {
		return m, err
	}
	o.inspect(ctx, &m)
	m.ForeignKeys = !folder.SecretKeys().MayReplace(cmp.Or(m.State.Files[setup.SecretKeysPath], m.State.Recorded[setup.SecretKeysPath]))
	if m.Has(setup.Daemon) && m.State.Runs(setup.DaemonUnit) {
		o.askDaemon(ctx, &m)
	}
	return m, nil
}

func (o observer) inspect(ctx context.Context, m *plan.Machine) {
	var paths []string
	for _, file := range m.Files {
		paths = append(paths, file.Path)
	}
	var err error
	if m.State, err = o.in.Machines.Inspect(ctx, m.Host, paths); err != nil {
		m.Unreachable = strings.Join(strings.Fields(err.Error()), " ")
	}
}

func (o observer) askDaemon(ctx context.Context, m *plan.Machine) {
	row, _, err := o.in.member(ctx, m.Host, []string{m.Host})
	if err != nil {
		return
	}
	if m.Standing = plan.Follower; row.Leader {
		m.Standing = plan.Leader
	}
	if o.in.Folder.Backup().HasRecoveryFile() {
		// The error is ignored, because planning must also work while PostgreSQL is down.
		state, _ := call(ctx, o.in, []string{m.Host}, API.FleetBackup)
		m.CannotBackUp = state.Unable
		m.OtherBackup = state.Repository != "" && !o.in.Folder.Backup().Descends(state.FolderDigest)
	}
}

// admissions reads from the database how each new daemon may join the cluster. It skips the query if no daemon is about to start for the first time.
func (o observer) admissions(ctx context.Context, f plan.Facts) (map[string]setup.Admission, error) {
	if !slices.ContainsFunc(f.Machines, plan.Machine.NeedsTicket) {
		return nil, nil
	}
	admissions, err := o.in.Database.Admissions(ctx, o.in.tickets())
	mayBeLost := o.in.restoring == nil && !slices.ContainsFunc(f.Daemons, func(m plan.Machine) bool { return m.State.Member })
	if refusal, ok := errors.AsType[*cluster.Error](err); ok && mayBeLost {
		return nil, refusal.Hinted("check PostgreSQL and the URLs in %s; %s", filepath.Join(o.in.Folder.Dir, "postgres"), plan.RecoveryAdvice)
	}
	return admissions, err
}

func (o observer) removal(ctx context.Context, host string, lost bool) (plan.Removal, error) {
	r := plan.Removal{Machine: o.identify(host), Lost: lost}
	if lost || len(r.Machine.Issued) == 0 || len(o.in.Folder.Hosts) == 0 {
		return r, nil
	}
	if o.inspect(ctx, &r.Machine); !slices.Contains(r.Machine.Issued, setup.DeployHost) {
		return r, nil
	}
	link, err := o.in.link(ctx, o.in.label(host))
	r.Serves = link.Environments
	return r, err
}

// answering lists the hosts on which a daemon answers. A refusal counts as an answer, because the folder's admin certificate may have been revoked.
func (o observer) answering(ctx context.Context, hosts []string) []string {
	answers := make([]string, len(hosts))
	var asking tasks.Children
	for i, host := range hosts {
		asking.Go(func() {
			_, err := call(ctx, o.in, []string{host}, API.Versions)
			if refused, ok := errors.AsType[*client.Error](err); err == nil || ok && refused.Status != 0 {
				answers[i] = host
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(answers, func(host string) bool { return host == "" })
}

// volumes maps each reachable host to the environments that have volume data on that host; see setup.Progress.Volumes.
func (o observer) volumes(ctx context.Context, hosts []string) map[string][]string {
	found := map[string][]string{}
	for _, host := range hosts {
		if out, err := o.in.Machines.Run(ctx, host, machine.Volumes, nil); err == nil {
			found[o.in.label(host)] = environmentsIn(out)
		}
	}
	return found
}

// environmentsIn parses the output of volumes.sh into the names of environments.
func environmentsIn(out []byte) []string { return valuesOf("files", out) }

// valuesOf finds the lines of a script's output that begin with a keyword, and returns the text after
// the keyword. Other lines, such as a login banner, are ignored.
func valuesOf(keyword string, out []byte) []string {
	values := []string{}
	for line := range strings.Lines(string(out)) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(line), keyword+" "); ok {
			values = append(values, value)
		}
	}
	return values
}

// features returns the latest feature version that a binary supports, and the one active in the fleet.
// It runs the binary on a daemon's machine, because the operator's machine may be a different
// platform. It returns zeros if it cannot tell. That is safe, because a failed upgrade is rolled back.
func (o observer) features(ctx context.Context, f plan.Facts, image []byte) (supported, active fsm.FeatureVersion) {
	digest := setup.Digest(image)
	i := slices.IndexFunc(f.Machines, func(m plan.Machine) bool { return m.Standing != plan.Silent && m.State.Image != digest })
	if i < 0 {
		return 0, 0
	}
	host := f.Machines[i].Host
	versions, err := call(ctx, o.in, []string{host}, API.Versions)
	if err != nil {
		return 0, 0
	}
	out, err := o.in.Machines.Run(ctx, host, machine.Probe, bytes.NewReader(image))
	var build model.Version
	if err != nil || json.Unmarshal(out[max(0, bytes.IndexByte(out, '{')):], &build) != nil { // Skip anything that the login shell printed.
		return 0, versions.Active
	}
	return plan.FeatureOf(build), versions.Active
}
