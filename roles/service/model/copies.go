// This file defines environments that are copies of another, such as a staging copy of production. It
// also defines the setting that disables an environment's workers and scheduled tasks.

package model

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"strings"
)

// RunsBackground reports whether the environment runs its workers and scheduled tasks. By default, an environment that is a copy of another (CopyOf) does not.
func (s Settings) RunsBackground() bool {
	if s.Background == nil {
		return s.CopyOf == ""
	}
	return *s.Background
}

// Counts returns the environment's overrides of how many copies to run, by process name. If background work is off, every process except web gets 0.
func (s Settings) Counts(service Service) map[string]int {
	if s.RunsBackground() {
		return s.Count
	}
	counts := map[string]int{}
	maps.Copy(counts, s.Count)
	for name := range service.Processes {
		if name != Web {
			counts[name] = 0
		}
	}
	return counts
}

// IsOffline reports whether the environment may connect only to those that it uses. A copy has its original's data, and
// with it the addresses and credentials of webhooks and mail servers.
func (s Settings) IsOffline() bool { return s.CopyOf != "" && !s.Outbound && s.External == nil }

// MayHoldOthersData reports whether the environment is marked as a copy, or has an access rule.
func (s Settings) MayHoldOthersData() bool { return s.CopyOf != "" || s.Access != nil }

// IsDisposable reports whether the environment is a copy without a backup. Its data is erased when it is deleted, and
// when a restore replaces it.
func (s Settings) IsDisposable() bool { return s.CopyOf != "" && s.Backup == nil }

// IsUnpublished reports whether only the fleet's own machines can reach the environment.
func (s Settings) IsUnpublished() bool {
	address, _ := netip.ParseAddrPort(s.Listen) // Any other form is neither loopback nor private.
	isInternal := address.Addr().IsLoopback() || address.Addr().IsPrivate()
	return len(s.Domains) == 0 && (s.Listen == "" || ListensPrivately(s.Listen) || isInternal)
}

// NeedsBackup reports whether the environment's volumes hold data that exists nowhere else.
func (s Settings) NeedsBackup() bool { return !s.HomeIsOff() && s.CopyOf == "" }

func (s Settings) checkCopy() error {
	switch {
	case !s.RunsBackground() && !s.Public():
		return errors.New("background: false would leave nothing to run, because the environment has neither listen nor domains; " +
			"write background: true, or use env stop")
	case s.CopyOf == "":
	case !environmentName.MatchString(s.CopyOf) || !strings.HasPrefix(s.CopyOf, s.Project()+"/"):
		return fmt.Errorf("copy_of: %.140q is not an environment of the project; write it like %s/production", s.CopyOf, s.Project())
	case s.CopyOf == s.Name:
		return errors.New("copy_of: an environment cannot be a copy of itself")
	}
	return nil
}
