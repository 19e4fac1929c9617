// This file makes `forgeyard init` refuse to add a machine to what appears to be the wrong fleet folder.

package setup

import (
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
)

var errOtherFleet = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-INIT-007", Message: "the folder or the machine has a fleet already"}

// CheckServerFolder returns an error if `init --server` would add a second daemon to the fleet folder, or install a second
// fleet on the machine. `owner` is the machine's installation marker (see HostFiles.Owner), or "" if nothing is installed.
func CheckServerFolder(dir, name, owner string) error {
	f := Fleet{Dir: dir}
	if exists(descriptionFile(dir)) {
		if err := f.readDescription(); err != nil {
			return err
		}
	}
	for _, host := range f.Hosts {
		switch {
		case owner == "" || f.HostFiles().Owner(host) != owner:
		case host == name:
			return nil
		default:
			return errOtherFleet.Because("this machine is installed as %s, and not as %s; nothing was changed", host, name).
				Hinted("repeat the command with --server %s. To give the server another name: forgeyard fleet move %[1]s=%s", host, name)
		}
	}
	if owner != "" {
		return errOtherFleet.Because("this machine is installed as %s, which is not a daemon of the fleet in the folder %s; nothing was changed", owner, dir).
			Hinted("give the machine's installed name with --server, and its fleet folder with --out; " +
				"if the folder is lost: forgeyard fleet restore RECOVERY-FILE --folder-only")
	}
	if f.Hosts != nil && !f.Has(name, Daemon) {
		return errOtherFleet.Because("%s is the folder of the fleet on %s; nothing was changed", dir, strings.Join(f.Hosts, ", ")).
			Hinted("for a new fleet, name a new folder with --out. If %s was meant to be this machine: forgeyard fleet move %[1]s=%s", f.Hosts[0], name)
	}
	return nil
}

// CheckName returns an error if the fleet folder already belongs to a cluster with a different name. That usually means that the user forgot --out.
func (f Init) CheckName() error {
	existing := Fleet{Dir: f.Dir}
	if !HasSettings(f.Dir) || !exists(descriptionFile(f.Dir)) {
		return nil
	}
	if err := existing.readDescription(); err != nil {
		return err
	}
	settings, err := Settings(existing)
	if err == nil && settings.Cluster.Name != f.Name {
		return errOtherFleet.Because("%s is the folder of the fleet %s, and not of %s; nothing was changed", f.Dir, settings.Cluster.Name, f.Name).
			Hinted("for a second fleet, name a new folder with --out; to add machines to this one, leave out --name")
	}
	return err
}
