// This file asks the daemons what the loss of a machine would do.

package reboot

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
)

// forecast updates the prediction of what the reboot of a machine would stop.
func (r *rebooter) forecast(ctx context.Context, next *target) error {
	w, lose, err := r.whatIf(ctx, next.Host)
	if err != nil {
		return err
	}
	next.Forecast, next.Searched = w, false
	if r.fleet.Folder.Has(next.Host, setup.Daemon) || w.Effects == nil || len(w.Effects.Unplaced) == 0 {
		return nil
	}
	// Only daemons report their addresses, so ask this machine itself whether it has one of the servers.
	out, err := r.fleet.Machines.Run(ctx, next.Host, machine.Addresses, nil)
	if err != nil {
		return fmt.Errorf("cannot read the machine's addresses: %w", err)
	}
	next.Searched = true
	if own := ownAmong(w.Effects.Unplaced, string(out)); own != nil {
		next.Forecast, err = installer.Call1(ctx, r.fleet, installer.API.WhatIf, append(lose, own...))
	}
	return err
}

// ownAmong returns those addresses that occur in the output of the script machine.Addresses.
func ownAmong(addresses []string, output string) (own []string) {
	for word := range strings.FieldsSeq(output) {
		text, _, _ := strings.Cut(word, "/")
		if address, err := netip.ParseAddr(text); err == nil && slices.Contains(addresses, address.String()) {
			own = append(own, address.String())
		}
	}
	return own
}

// whatIf returns the daemons' prediction for a machine, and the names under which they know it.
func (r *rebooter) whatIf(ctx context.Context, host string) (w diagnosis.WhatIf, lose []string, err error) {
	if r.fleet.Folder.Has(host, setup.Daemon) {
		subject, err := r.fleet.Folder.Certificates().Subject(host, setup.Daemon)
		if err != nil {
			return w, nil, err
		}
		lose = append(lose, subject.ID)
	}
	if r.fleet.Folder.Has(host, setup.DeployHost) {
		lose = append(lose, r.fleet.HostName(host))
	}
	if lose != nil {
		w, err = installer.Call1(ctx, r.fleet, installer.API.WhatIf, lose)
		return w, lose, err
	}
	// WhatIf knows an agent's machine only if PostgreSQL or the artifact store also runs there. Otherwise it rejects
	// the name, or mistakes it for a prefix of a daemon's name. In both cases, ask again without naming a machine.
	w, err = installer.Call1(ctx, r.fleet, installer.API.WhatIf, []string{host})
	refused, _ := errors.AsType[*client.Error](err)
	isUnknown := refused != nil && refused.Problem.Code == membership.ErrNoMember.Code
	isMistaken := err == nil && !slices.Contains(w.Lose, host)
	if isUnknown || isMistaken {
		w, err = installer.Call1(ctx, r.fleet, installer.API.WhatIf, nil)
		return w, nil, err
	}
	return w, []string{host}, err
}
