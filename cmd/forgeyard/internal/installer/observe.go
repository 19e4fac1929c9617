// This file gathers the facts that a plan needs. It never changes the fleet.

package installer

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// parallelLogins limits concurrent ssh logins. It is below the number that a jump host's sshd allows by default.
const parallelLogins = 8

// Observe collects the current state of the given machines and of all daemons.
func (fleet Fleet) Observe(ctx context.Context, hosts []string) (plan.Facts, error) {
	folder := fleet.Folder
	f := plan.Facts{
		Dropped: folder.Dropped(), KeysFile: folder.SecretKeys().File(), HasBackup: folder.Backup().HasRecoveryFile(),
		Notes: append(folder.Certificates().AuthorityNotes(), folder.AddressNotes()...),
	}
	f.UseThisFolder = fleet.UseThisFolder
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
			found[i], err = fleet.machine(ctx, host)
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

// Identify returns what the fleet's folder records about a machine, even one that fleet.yaml no longer lists.
func (fleet Fleet) Identify(host string) plan.Machine {
	folder := fleet.Folder
	return plan.Machine{
		Host: host, Issued: folder.Installed(host), Owner: folder.HostFiles().Owner(host), Released: folder.HostFiles().Released(host),
		Roles: slices.DeleteFunc(setup.Roles(), func(r setup.Role) bool { return !folder.Has(host, r) }),
	}
}

func (fleet Fleet) machine(ctx context.Context, host string) (plan.Machine, error) {
	m, folder := fleet.Identify(host), fleet.Folder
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
	fleet.Inspect(ctx, &m)
	m.ForeignKeys = !folder.SecretKeys().MayReplace(cmp.Or(m.State.Files[setup.SecretKeysPath], m.State.Recorded[setup.SecretKeysPath]))
	if m.Has(setup.Daemon) && m.State.Runs(setup.DaemonUnit) {
		fleet.askDaemon(ctx, &m)
	}
	return m, nil
}

// Inspect reads the state of a machine into m.
func (fleet Fleet) Inspect(ctx context.Context, m *plan.Machine) {
	var paths []string
	for _, file := range m.Files {
		paths = append(paths, file.Path)
	}
	var err error
	if m.State, err = fleet.Machines.Inspect(ctx, m.Host, paths); err != nil {
		m.Unreachable = strings.Join(strings.Fields(err.Error()), " ")
	}
}

func (fleet Fleet) askDaemon(ctx context.Context, m *plan.Machine) {
	row, _, err := fleet.Member(ctx, m.Host, []string{m.Host})
	if err != nil {
		return
	}
	if m.Standing = plan.Follower; row.Leader {
		m.Standing = plan.Leader
	}
	if fleet.Folder.Backup().HasRecoveryFile() {
		// The error is ignored, because planning must also work while PostgreSQL is down.
		state, _ := Call(ctx, fleet, []string{m.Host}, API.FleetBackup)
		m.CannotBackUp = state.Unable
		m.OtherBackup = state.Repository != "" && !fleet.Folder.Backup().Descends(state.FolderDigest)
	}
}

// Answering lists the hosts on which a daemon answers. A refusal counts as an answer, because the folder's admin certificate may have been revoked.
func (fleet Fleet) Answering(ctx context.Context, hosts []string) []string {
	answers := make([]string, len(hosts))
	var asking tasks.Children
	for i, host := range hosts {
		asking.Go(func() {
			_, err := Call(ctx, fleet, []string{host}, API.Versions)
			if refused, ok := errors.AsType[*client.Error](err); err == nil || ok && refused.Status != 0 {
				answers[i] = host
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(answers, func(host string) bool { return host == "" })
}

// Volumes maps each reachable host to the environments that have volume data on that host; see setup.Progress.Volumes.
func (fleet Fleet) Volumes(ctx context.Context, hosts []string) map[string][]string {
	found := map[string][]string{}
	for _, host := range hosts {
		if out, err := fleet.Machines.Run(ctx, host, machine.Volumes, nil); err == nil {
			found[fleet.HostName(host)] = EnvironmentsIn(out)
		}
	}
	return found
}

// EnvironmentsIn parses the output of volumes.sh into the names of environments.
func EnvironmentsIn(out []byte) []string { return ValuesOf("files", out) }

// ValuesOf finds the lines of a script's output that begin with a keyword, and returns the text after
// the keyword. Other lines, such as a login banner, are ignored.
func ValuesOf(keyword string, out []byte) []string {
	values := []string{}
	for line := range strings.Lines(string(out)) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(line), keyword+" "); ok {
			values = append(values, value)
		}
	}
	return values
}
