// This file executes a plan.

package apply

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/units"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// request is what distinguishes one command from the others.
type request struct {
	hosts    []string
	observe  func(context.Context, *plan.Facts) // observe, if set, adds the facts that only this command needs.
	plan     func(plan.Facts) plan.Plan
	image    []byte    // image is the new binary of an upgrade.
	rotation *rotation // rotation is set only for the rotation of the secrets' key.
}

// operation returns a request's operation, without a lock. Its plan carries any refusal, because `fleet plan` prints both.
func (c Command) operation(r request) operation.Operation[plan.Facts, plan.Plan] {
	return operation.Operation[plan.Facts, plan.Plan]{
		Observe: func(ctx context.Context) (plan.Facts, error) {
			f, err := c.Fleet.Observe(ctx, r.hosts)
			if err == nil && r.observe != nil {
				r.observe(ctx, &f)
			}
			return f, err
		},
		Plan: func(f plan.Facts) (plan.Plan, error) { return plan.Versioned(f, r.plan(f)), nil },
		Show: func(p plan.Plan) error {
			for _, remark := range p.Remarks {
				c.Fleet.Note("%s", remark)
			}
			if p.Refusal == nil {
				c.Fleet.ReportLeftOut(p.LeftOut)
			}
			return p.Refusal
		},
		Confirm: func(_ context.Context, p plan.Plan) error {
			if p.Irreversible == "" || c.Confirm == nil {
				return nil
			}
			return c.Confirm(p.Irreversible)
		},
		Steps: func(p plan.Plan) (steps []operation.Step) {
			e := &executor{Command: c, plan: p, image: r.image, rotation: r.rotation}
			for _, s := range p.Steps {
				do := func(ctx context.Context) error { return e.do(ctx, s) }
				steps = append(steps, operation.Step{Name: operation.Name(s.Kind), Target: s.Host, OnFailure: s.OnFailure, Do: do})
			}
			return steps
		},
		Note: c.Fleet.Note,
	}
}

// run carries a request out under the fleet's lock.
func (c Command) run(ctx context.Context, r request) error {
	o := c.operation(r)
	o.Lock = func(ctx context.Context) (func(), error) {
		unlock, busy := c.Fleet.Lock(ctx)
		if busy != nil {
			// The lock may be this command's own, if a daemon's machine is listed under two names. Only planning
			// detects that, so also print the plan's error.
			if p, _ := c.Plan(ctx, r.hosts); p.Refusal != nil {
				c.Fleet.Note("%v", p.Refusal)
			}
		}
		return unlock, busy
	}
	return o.Run(ctx)
}

// executor runs the steps of one plan.
type executor struct {
	Command
	plan     plan.Plan
	image    []byte
	rotation *rotation
}

func (e *executor) do(ctx context.Context, s plan.Step) error {
	fleet, host, control := e.Fleet, s.Host, units.Control{Fleet: e.Fleet, JobWait: e.JobWait}
	switch s.Kind {
	case plan.NewVersion:
		return setup.AddVersion(fleet.Folder.Dir, s.Round)
	case plan.Edited:
		return nil
	case plan.RecordVersion:
		return e.recordVersion(ctx, host)
	case plan.RenewCertificates:
		return e.renew(s)
	case plan.WriteTickets:
		return e.Database.WriteTickets(ctx, e.tickets())
	case plan.FetchImage:
		return e.fetchImage(ctx, host)
	case plan.KeepImage:
		return fleet.Folder.HostFiles().SetImage(e.image)
	case plan.Forget:
		return fleet.Folder.Forget(host)
	case plan.AddKey, plan.PreferKey, plan.InstallKeys, plan.EncryptSecrets:
		return e.rotate(ctx, s)
	case plan.Install:
		fleet.Note("%s: installing", host)
		return e.push(ctx, host, e.plan.Options...)
	case plan.InstallCertificates:
		return e.installCertificates(ctx, host)
	case plan.Uninstall:
		return fleet.Uninstall(ctx, host, host)
	case plan.SwitchOff:
		fleet.Note("%s: stopping the daemon and disabling its start at boot", host)
		return fleet.RunAndReport(ctx, host, machine.Standby, "on")
	case plan.SwitchOn:
		fleet.Note("%s: starting the daemon", host)
		return fleet.RunAndReport(ctx, host, machine.Standby, "off")
	case plan.LinkCommand:
		return fleet.RunAndReport(ctx, host, machine.Command)
	case plan.Restart:
		return control.Restart(ctx, host, s.Role)
	case plan.SwitchImage:
		return control.SwitchImage(ctx, host, s.Role, e.image)
	case plan.StageImage:
		return control.StageImage(ctx, host, e.image)
	case plan.SwitchDaemon:
		return control.SwitchDaemon(ctx, host, e.image)
	case plan.ReplaceKeeper:
		return control.UpgradeKeeper(ctx, host, e.RestartKeepers)
	case plan.RestartKeeper:
		return control.RestartKeeper(ctx, host)
	case plan.Await:
		return control.Await(ctx, host, s.Role, units.Process{})
	case plan.CheckReady:
		return control.CheckReady(ctx, host, s.Role)
	case plan.Drain:
		return control.Drain(ctx, host, s.Role)
	case plan.CompleteVoters:
		return roster{fleet}.completeVoters(ctx, host)
	case plan.Trust:
		return roster{fleet}.trust(ctx, host)
	case plan.Distrust:
		return roster{fleet}.distrust(ctx, host)
	case plan.Leave, plan.Expel:
		return roster{fleet}.leave(ctx, host, s.Kind == plan.Expel)
	case plan.Revoke:
		return roster{fleet}.revoke(ctx, host, s.Role)
	case plan.Unlist:
		return fleet.Unlist(ctx, fleet.Folder.NameOf(host), s.Role)
	}
	return fmt.Errorf("unknown step: %s", s)
}

func (e *executor) recordVersion(ctx context.Context, host string) error {
	versions, err := setup.ReadVersions(e.Fleet.Folder.Dir)
	if err != nil {
		return err
	}
	_, err = e.Fleet.Change(ctx, host, machine.Record, nil, versions.Current().String())
	return err
}

func (e *executor) renew(s plan.Step) error {
	err := e.Fleet.Folder.Certificates().Renew(s.Certificates...)
	if err == nil && s.Host == "" {
		e.Fleet.Note("renewed %s", s.Certificates[0].File)
	}
	return err
}

func (e *executor) installCertificates(ctx context.Context, host string) error {
	err := e.push(ctx, host, "--certificates")
	if err == nil {
		e.Fleet.Note("%s: renewed its certificates", host)
	}
	return err
}

// fetchImage fetches the daemons' current binary from the given machine, unless the fleet's folder
// already has it. A new machine thus gets the same binary as the daemons, however they were upgraded.
func (e *executor) fetchImage(ctx context.Context, from string) error {
	files := e.Fleet.Folder.HostFiles()
	image, err := os.ReadFile(files.Image())
	if err != nil || setup.Digest(image) != e.plan.Image {
		e.Fleet.Note("fetching the daemons' current binary from %s", from)
		if image, err = e.Fleet.Machines.Run(ctx, from, machine.Fetch, nil); err != nil || setup.Digest(image) != e.plan.Image {
			return installer.ErrHost.Wrap(err, "%s: the daemons' current Forgeyard binary cannot be fetched from this machine", from)
		}
	}
	return files.SetImage(image)
}

// push runs the host's install.sh. Only a new host is sent the binary.
func (e *executor) push(ctx context.Context, host string, options ...string) error {
	var folder bytes.Buffer
	archive, files := tar.NewWriter(&folder), os.DirFS(e.Fleet.Folder.HostDir(host))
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
	out, err := e.Fleet.Change(ctx, host, machine.Install, &folder, options...)
	for line := range strings.Lines(out) {
		if !strings.HasSuffix(line, "needs a restart\n") { // Hide the script's notice that a restart is needed, because the restart follows anyway.
			e.Fleet.Note("%s: %s", host, strings.TrimSpace(line))
		}
	}
	return err
}
