// This file replaces a machine's forgeyard binary.

package installer

import (
	"bytes"
	"context"
	"errors"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// switchImage upgrades one Forgeyard process on a machine to the binary in "image". r selects the process, such
// as the daemon or the agent. If the restarted process does not become ready, the previous binary is restored.
func (u units) switchImage(ctx context.Context, host string, r setup.Role, image []byte) (err error) {
	digest := setup.Digest(image)
	u.in.Note("%s: copying the binary", host)
	if _, err := u.in.change(ctx, host, machine.Stage, bytes.NewReader(image), digest); err != nil {
		return err
	}
	// If the role is an agent, drain it until switchImage returns. It must also take no jobs during a rollback of its binary.
	before, undrain, err := u.spare(ctx, host, r)
	defer func() { err = errors.Join(err, undrain()) }()
	if err != nil {
		return err
	}
	if _, err := u.in.change(context.WithoutCancel(ctx), host, machine.Switch, nil, digest); err != nil {
		return err
	}
	failure := u.restartNow(ctx, host, r, before)
	if failure == nil {
		return nil
	}
	// Roll back even after Ctrl-C, so that an unverified binary is not left running unattended.
	ctx = context.WithoutCancel(ctx)
	u.in.Note("%s: going back to the previous binary", host)
	_, err = u.in.change(ctx, host, machine.Switch, nil, "previous")
	if err == nil {
		err = u.restartNow(ctx, host, r, process{})
	}
	switch {
	case err != nil:
		return errHost.Because("%v; the previous binary did not come back up either: %v", failure, err)
	case errors.Is(failure, context.Canceled):
		return failure
	}
	return errHost.Because("the new binary did not become ready on %s, which runs the previous one again", host).
		Hinted("the lines above say why; machines that were upgraded before this one keep the new binary")
}
