// This file replaces a machine's forgeyard binary.

package units

import (
	"bytes"
	"context"
	"errors"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// SwitchImage upgrades one Forgeyard process on a machine to the binary in "image". r selects the process, such
// as the daemon or the agent. If the restarted process does not become ready, the previous binary is restored.
func (u Control) SwitchImage(ctx context.Context, host string, r setup.Role, image []byte) (err error) {
	digest := setup.Digest(image)
	if err := u.StageImage(ctx, host, image); err != nil {
		return err
	}
	// If the role is an agent, drain it until switchImage returns. It must also take no jobs during a rollback of its binary.
	before, undrain, err := u.spare(ctx, host, r)
	defer func() { err = errors.Join(err, undrain()) }()
	if err != nil {
		return err
	}
	if _, err := u.Fleet.Change(context.WithoutCancel(ctx), host, machine.Switch, nil, digest); err != nil {
		return err
	}
	failure := u.restartNow(ctx, host, r, before)
	if failure == nil {
		return nil
	}
	// Roll back even after Ctrl-C, so that an unverified binary is not left running unattended.
	ctx = context.WithoutCancel(ctx)
	u.Fleet.Note("%s: going back to the previous binary", host)
	_, err = u.Fleet.Change(ctx, host, machine.Switch, nil, "previous")
	if err == nil {
		err = u.restartNow(ctx, host, r, Process{})
	}
	switch {
	case err != nil:
		return installer.ErrHost.Because("%v; the previous binary did not come back up either: %v", failure, err)
	case errors.Is(failure, context.Canceled):
		return failure
	}
	return installer.ErrHost.Because("the new binary did not become ready on %s, which runs the previous one again", host).
		Hinted("the lines above say why; machines that were upgraded before this one keep the new binary")
}

// StageImage copies a binary to a machine, and checks that it runs there. It changes nothing that runs.
func (u Control) StageImage(ctx context.Context, host string, image []byte) error {
	u.Fleet.Note("%s: copying the binary", host)
	_, err := u.Fleet.Change(ctx, host, machine.Stage, bytes.NewReader(image), setup.Digest(image))
	return err
}

// SwitchDaemon restarts a daemon on a staged binary. It neither waits for the daemon, nor goes back to the previous
// one.
func (u Control) SwitchDaemon(ctx context.Context, host string, image []byte) error {
	if _, err := u.Fleet.Change(ctx, host, machine.Switch, nil, setup.Digest(image)); err != nil {
		return err
	}
	u.Fleet.Note("%s: restarting %s", host, setup.DaemonUnit)
	if _, err := u.Fleet.Change(ctx, host, machine.Restart, nil, string(setup.DaemonUnit)); err != nil {
		return errors.Join(err, u.watch(ctx, host, setup.DaemonUnit))
	}
	return nil
}
