// Package ospackage generates installation advice for this machine's package manager.
package ospackage

import "os/exec"

// Manager is the name of a package manager's executable.
type Manager string

// These are the known package managers. Unknown stands for any other.
const (
	Unknown Manager = ""
	Apt     Manager = "apt-get"
	DNF     Manager = "dnf"
	Zypper  Manager = "zypper"
)

// Local returns this machine's package manager.
func Local() Manager {
	for _, m := range []Manager{Apt, DNF, Zypper} {
		if _, err := exec.LookPath(string(m)); err == nil {
			return m
		}
	}
	return Unknown
}

// Package holds the names of one software package on Debian-based and on Red Hat-based systems. SUSE uses the Red Hat name.
type Package struct{ Deb, RPM string }

// These are the packages that a fleet needs.
var (
	PostgreSQL = Package{"postgresql", "postgresql-server"}
	Podman     = Package{"podman", "podman"}
	Restic     = Package{"restic", "restic"}
)

// Install returns the command that installs a package, or a description of that step if the manager is unknown.
func (m Manager) Install(p Package) string {
	switch m {
	case Unknown:
		return "install " + p.Deb + " with this system's package manager"
	case Apt:
		return "sudo apt-get update && sudo apt-get install " + p.Deb
	}
	return "sudo " + string(m) + " install " + p.RPM
}
