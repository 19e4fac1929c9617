// Package machine observes a machine of the fleet, and runs a script there as root. It decides nothing.
package machine

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"io"
	"net/netip"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Script is a file in the folder scripts, whose first line explains its arguments.
type Script string

// These are the available scripts.
const (
	Addresses   Script = "addresses"
	Command     Script = "command"
	CopyStore   Script = "copystore"
	Credentials Script = "credentials"
	Fetch       Script = "fetch"
	Install     Script = "install"
	Journal     Script = "journal"
	Keeper      Script = "keeper"
	Knock       Script = "knock"
	Packages    Script = "packages"
	Park        Script = "park"
	Patroni     Script = "patroni"
	Probe       Script = "probe"
	Ready       Script = "ready"
	Reboot      Script = "reboot"
	Record      Script = "record"
	Restart     Script = "restart"
	Retain      Script = "retain"
	SetAside    Script = "setaside"
	Stage       Script = "stage"
	Standby     Script = "standby"
	Stop        Script = "stop"
	Store       Script = "store"
	Survey      Script = "survey"
	Switch      Script = "switch"
	Uninstall   Script = "uninstall"
	Volumes     Script = "volumes"
	Watch       Script = "watch"

	boot    Script = "boot"
	inspect Script = "inspect"
	lock    Script = "lock"
)

// ErrBusy means that another command holds a machine's lock.
var ErrBusy = errors.New("another command holds the machine's lock")

// Machines reaches machines by their names or addresses. It is safe for concurrent use.
type Machines interface {
	// Inspect reads a machine's state without changing it. The state includes the digests of the given paths that
	// exist.
	Inspect(ctx context.Context, host string, paths []string) (State, error)
	// Run returns a script's standard output. The error is its standard error.
	Run(ctx context.Context, host string, script Script, input io.Reader, args ...string) ([]byte, error)
	// Boot describes the machine's current boot.
	Boot(ctx context.Context, host string) (Boot, error)
	// Lock takes the machine's lock, which is also released if this process is killed.
	Lock(ctx context.Context, host string) (release func(), err error)
}

// State describes what is installed and running on a machine.
type State struct {
	Image string // the SHA-256 of the machine's forgeyard binary; "" if nothing is installed
	// Owner identifies the fleet and the host name under which the machine was installed (see setup.HostFiles.Owner). It is empty if an early
	// Forgeyard release installed the machine.
	Owner    string
	Platform string        // such as linux/amd64
	Member   bool          // whether the machine's daemon has joined the cluster and has its Raft data
	LostLog  bool          // whether the machine's daemon has run before, but its Raft log has since been deleted
	Standby  bool          // its daemon was switched off after the final backup of a planned move to another server
	Node     string        // the id in its daemon's certificate
	Version  setup.Version // Version is the version of the fleet's folder that was last applied to the machine.

	Feature fsm.FeatureVersion // the latest feature version of its binary, or 0 if the binary does not say
	// CommandIsCopy is true if /usr/local/bin/forgeyard is a regular file. Normally it is a symlink, so that it stays current after an upgrade.
	CommandIsCopy bool

	Files    setup.Digests          // Files holds the files' current digests.
	Recorded setup.Digests          // Recorded holds the digests that the files had when they were installed.
	Texts    map[string]string      // Texts holds the contents of configuration files and systemd unit files.
	Units    map[setup.Unit]Process // Units holds the running units.

	Generation  fsm.Generation // the highest cluster generation that the machine's keeper or agents have accepted
	Authorities [][]byte       // the CA certificates (ca.crt) of each of its roles

	Lacks     []string // Lacks lists the missing programs that the fleet's backup needs.
	TakenUIDs []int
	Addresses []netip.Addr // Addresses lists the IP addresses of the machine's interfaces. A machine without the program ip reports none.

	// These are set only if the keeper runs and ufw is active.
	UfwRules    []string         // the user's rules for incoming connections, as iptables -S prints them
	KeeperPorts []netip.AddrPort // the TCP ports on which the keeper listens
}

// Process describes the running process of a systemd unit.
type Process struct {
	Outdated   bool // whether the unit's files have changed since the process started
	OtherImage bool // whether the process runs a different binary from the one now installed
}

// Runs reports whether a unit is running.
func (s State) Runs(unit setup.Unit) bool {
	_, runs := s.Units[unit]
	return runs
}

// NodeOf returns the id in a daemon's certificate, or "" if the text is no such certificate.
func NodeOf(certificate []byte) string {
	block, _ := pem.Decode(certificate)
	if block == nil {
		return ""
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return ""
	}
	subject, _ := pki.SubjectOf(cert) // The error is ignored, because an invalid subject has no node ID.
	return subject.ID
}

// parseState reads the output of inspect.sh, and skips whatever else a login prints.
func parseState(out []byte) State {
	s := State{Files: setup.Digests{}, Recorded: setup.Digests{}, Texts: map[string]string{}, Units: map[setup.Unit]Process{}}
	for line := range strings.Lines(string(out)) {
		fact, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		value, path, _ := strings.Cut(rest, " ")
		switch fact {
		case "image":
			s.Image = value
		case "owner":
			s.Owner = rest
		case "platform":
			s.Platform = value
		case "folder":
			s.Version = setup.ParseVersion(rest)
		case "node":
			certificate, _ := base64.StdEncoding.DecodeString(value) // The error is ignored, because NodeOf rejects damaged data.
			s.Node = NodeOf(certificate)
		case "generation":
			// Ignore a generation that needs more than 53 bits, so that a recovery always has room to increase it.
			if seen, err := strconv.ParseUint(value, 10, 53); err == nil {
				s.Generation = max(s.Generation, fsm.Generation(seen))
			}
		case "authorities":
			// The error is ignored, because the CA bundle is used only for a note to the operator.
			bundle, _ := base64.StdEncoding.DecodeString(value)
			s.Authorities = append(s.Authorities, bundle)
		case "feature":
			feature, _ := strconv.ParseUint(value, 10, 16) // The error is ignored, because 0 means that the feature version is unknown.
			s.Feature = fsm.FeatureVersion(feature)
		case "command-is-copy":
			s.CommandIsCopy = true
		case "lost-log":
			s.LostLog = true
		case "standby":
			s.Standby = true
		case "member":
			s.Member = true
		case "file":
			s.Files[path] = value
		case "recorded":
			s.Recorded[path] = value
		case "text":
			// The error is ignored, because the file's text is used only to show what would change.
			text, _ := base64.StdEncoding.DecodeString(strings.TrimSuffix(value, "-"))
			s.Texts[path] = string(text)
		case "running", "outdated", "other-image":
			p := s.Units[setup.Unit(value)]
			s.Units[setup.Unit(value)] = Process{Outdated: p.Outdated || fact == "outdated", OtherImage: p.OtherImage || fact == "other-image"}
		case "lacks":
			s.Lacks = append(s.Lacks, value)
		case "address":
			if address, err := netip.ParseAddr(value); err == nil {
				s.Addresses = append(s.Addresses, address)
			}
		case "ufw":
			s.UfwRules = append(s.UfwRules, rest)
		case "port":
			if port, err := netip.ParseAddrPort(value); err == nil {
				s.KeeperPorts = append(s.KeeperPorts, port)
			}
		case "taken":
			uid, _ := strconv.Atoi(value) // An invalid value gives 0, which is harmless because that user ID is never chosen.
			s.TakenUIDs = append(s.TakenUIDs, uid)
		}
	}
	return s
}
