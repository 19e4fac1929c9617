// This file executes a plan.

package installer

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// runSteps runs the steps in order, and returns the first error that a step's OnFailure does not tolerate.
func (in Installer) runSteps(ctx context.Context, steps []plan.Step, do func(context.Context, plan.Step) error) (failure error) {
	for _, step := range steps {
		if err := ctx.Err(); err != nil {
			return err
		}
		switch err := do(ctx, step); {
		case err == nil, step.OnFailure == plan.Ignore:
		case step.OnFailure == plan.Stop:
			return err
		case step.OnFailure == plan.Continue && failure == nil:
			failure = err
		default:
			in.Note("%v", err)
		}
	}
	return failure
}

// executor runs the steps of one command.
type executor struct {
	in       Installer
	plan     plan.Plan
	image    []byte // image is the new binary of an upgrade.
	rotation rotation
}

// decision is a planning function of package plan, bound to a command's arguments.
type decision func(plan.Facts) plan.Plan

// decide inspects the machines, and returns the plan of a command for them.
func (in Installer) decide(ctx context.Context, hosts []string, decide decision) (plan.Plan, error) {
	facts, err := observer{in}.facts(ctx, hosts)
	if err != nil {
		return plan.Plan{}, err
	}
	return plan.Versioned(facts, decide(facts)), nil
}

// carryOut plans a command and runs its steps. It takes the lock first, so that no other command can change the state on which the plan is based.
func (e *executor) carryOut(ctx context.Context, hosts []string, decide decision) error {
	unlock, busy := e.in.lock(ctx)
	if busy != nil {
		// The lock may be this command's own, if a daemon's machine is listed under two names. Only planning
		// detects that, so also print the plan's error.
		if p, _ := e.in.Plan(ctx, hosts); p.Refusal != nil {
			e.in.Note("%v", p.Refusal)
		}
		return busy
	}
	defer unlock()
	return e.runLocked(ctx, hosts, decide)
}

func (e *executor) runLocked(ctx context.Context, hosts []string, decide decision) (err error) {
	if e.plan, err = e.in.decide(ctx, hosts, decide); err != nil {
		return err
	}
	for _, remark := range e.plan.Remarks {
		e.in.Note("%s", remark)
	}
	if e.plan.Refusal != nil {
		return e.plan.Refusal
	}
	e.in.reportLeftOut(e.plan.LeftOut)
	return e.in.runSteps(ctx, e.plan.Steps, e.do)
}

func (e *executor) do(ctx context.Context, s plan.Step) error {
	in, host := e.in, s.Host
	switch s.Kind {
	case plan.NewVersion:
		return setup.AddVersion(in.Folder.Dir, s.Round)
	case plan.RecordVersion:
		return e.recordVersion(ctx, host)
	case plan.RenewCertificates:
		return e.renew(s)
	case plan.WriteTickets:
		return in.Database.WriteTickets(ctx, in.tickets())
	case plan.FetchImage:
		return e.fetchImage(ctx, host)
	case plan.KeepImage:
		return in.Folder.HostFiles().SetImage(e.image)
	case plan.Forget:
		return in.Folder.Forget(host)
	case plan.AddKey, plan.PreferKey, plan.InstallKeys, plan.EncryptSecrets:
		return e.rotate(ctx, s)
	case plan.Install:
		in.Note("%s: installing", host)
		return e.push(ctx, host, e.plan.Options...)
	case plan.InstallCertificates:
		return e.installCertificates(ctx, host)
	case plan.Uninstall:
		return e.uninstallAt(ctx, host, host)
	case plan.SwitchOff:
		in.Note("%s: stopping the daemon and disabling its start at boot", host)
		return e.runAndReport(ctx, host, machine.Standby, "on")
	case plan.SwitchOn:
		in.Note("%s: starting the daemon", host)
		return e.runAndReport(ctx, host, machine.Standby, "off")
	case plan.LinkCommand:
		return e.runAndReport(ctx, host, machine.Command)
	case plan.Restart:
		return units{in}.restart(ctx, host, s.Role)
	case plan.SwitchImage:
		return units{in}.switchImage(ctx, host, s.Role, e.image)
	case plan.ReplaceKeeper:
		return units{in}.upgradeKeeper(ctx, host)
	case plan.RestartKeeper:
		return units{in}.restartKeeper(ctx, host)
	case plan.Await:
		return units{in}.await(ctx, host, s.Role, process{})
	case plan.CheckReady:
		return units{in}.checkReady(ctx, host, s.Role)
	case plan.Drain:
		return units{in}.drain(ctx, host, s.Role)
	case plan.CompleteVoters:
		return roster{in}.completeVoters(ctx, host)
	case plan.Trust:
		return roster{in}.trust(ctx, host, s.OnFailure == plan.Ignore)
	case plan.Distrust:
		return roster{in}.distrust(ctx, host)
	case plan.Leave, plan.Expel:
		return roster{in}.leave(ctx, host, s.Kind == plan.Expel)
	case plan.Revoke:
		return roster{in}.revoke(ctx, host, s.Role)
	case plan.Unlist:
		return roster{in}.unlist(ctx, in.Folder.NameOf(host), s.Role)
	}
	return fmt.Errorf("unknown step: %s", s)
}

func (e *executor) recordVersion(ctx context.Context, host string) error {
	versions, err := setup.ReadVersions(e.in.Folder.Dir)
	if err != nil {
		return err
	}
	_, err = e.in.change(ctx, host, machine.Record, nil, versions.Current().String())
	return err
}

func (e *executor) renew(s plan.Step) error {
	err := e.in.Folder.Certificates().Renew(s.Certificates...)
	if err == nil && s.Host == "" {
		e.in.Note("renewed %s", s.Certificates[0].File)
	}
	return err
}

func (e *executor) installCertificates(ctx context.Context, host string) error {
	err := e.push(ctx, host, "--certificates")
	if err == nil {
		e.in.Note("%s: renewed its certificates", host)
	}
	return err
}

// fetchImage fetches the daemons' current binary from the given machine, unless the fleet's folder
// already has it. A new machine thus gets the same binary as the daemons, however they were upgraded.
func (e *executor) fetchImage(ctx context.Context, from string) error {
	files := e.in.Folder.HostFiles()
	image, err := os.ReadFile(files.Image())
	if err != nil || setup.Digest(image) != e.plan.Image {
		e.in.Note("fetching the daemons' current binary from %s", from)
		if image, err = e.in.Machines.Run(ctx, from, machine.Fetch, nil); err != nil || setup.Digest(image) != e.plan.Image {
			return errHost.Wrap(err, "%s: the daemons' current Forgeyard binary cannot be fetched from this machine", from)
		}
	}
	return files.SetImage(image)
}

// push runs the host's install.sh. Only a new host is sent the binary.
func (e *executor) push(ctx context.Context, host string, options ...string) error {
	var folder bytes.Buffer
	archive, files := tar.NewWriter(&folder), os.DirFS(e.in.Folder.HostDir(host))
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || name == "forgeyard" && !e.plan.Host(host).New {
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
	out, err := e.in.change(ctx, host, machine.Install, &folder, options...)
	for line := range strings.Lines(out) {
		if !strings.HasSuffix(line, "needs a restart\n") { // Hide the script's notice that a restart is needed, because the restart follows anyway.
			e.in.Note("%s: %s", host, strings.TrimSpace(line))
		}
	}
	return err
}

// uninstallAt connects to the machine at address, and uninstalls everything that the fleet's folder lists as installed for host.
func (e *executor) uninstallAt(ctx context.Context, address, host string) error {
	e.in.Note("%s: uninstalling", address)
	args := []string{e.in.Folder.Store()}
	for _, r := range e.in.Folder.Installed(host) {
		args = append(args, string(r))
	}
	return e.runAndReport(ctx, address, machine.Uninstall, args...)
}

// runAndReport runs a script, and shows each line of its output.
func (e *executor) runAndReport(ctx context.Context, host string, script machine.Script, args ...string) error {
	out, err := e.in.change(ctx, host, script, nil, args...)
	for line := range strings.Lines(out) {
		e.in.Note("%s: %s", host, strings.TrimSpace(line))
	}
	return err
}
