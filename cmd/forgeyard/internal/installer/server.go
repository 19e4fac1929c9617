// This file checks and prepares this machine as a fleet of one server, for forgeyard init --server and fleet restore.

package installer

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

var errServer = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-INIT-006", Message: "this machine cannot become the server"}

// serverPorts lists the ports that the sites, the daemon and the API need, in the notation of the program ss.
var serverPorts = []string{"tcp 80", "tcp 443", "tcp 7443", "tcp 7480", "udp 7443", "udp 7444"}

// CheckServer checks that a single-server fleet can be installed on this machine. The DNS name must point to this machine,
// and the machine must meet the installation's requirements. If Forgeyard is already installed, name and dir must match that
// installation. If the machine is behind NAT, CheckServer records its public address, and tells the user through "note".
func CheckServer(ctx context.Context, dir, name string, note func(format string, args ...any)) error {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return errServer.Because("systemd does not run on this machine").
			Hinted("run the command on a Linux server; to try Forgeyard here, use forgeyard dev or forgeyard standalone")
	}
	if _, err := translatedAddress(name, setup.AddressesOf(ctx, name), setup.ReadOwnAddresses()); err != nil {
		return err
	}
	owner := InstalledAs()
	if err := setup.CheckServerFolder(dir, name, owner); err != nil {
		return err
	}
	if owner == "" { // Check the ports only on a new machine. On an installed one, Forgeyard itself occupies them.
		// The error is ignored. If ss is not installed, a port conflict is reported later, when the daemon or the keeper starts.
		sockets, _ := setup.AsUser(ctx, "root", "ss", "-Hlntup").Output()
		if taken := takenPorts(string(sockets)); taken != nil {
			return errServer.Because("%s; nothing was changed", strings.Join(taken, ", and ")).
				Hinted("move that program to other ports, or turn it off with sudo systemctl disable --now UNIT; then repeat the command")
		}
	}
	return ClaimName(ctx, name, note)
}

// InstalledAs returns the marker that says which fleet and host name this machine was installed as, or "" if nothing is installed. See setup.HostFiles.Owner.
func InstalledAs() string {
	owner, _ := os.ReadFile("/opt/forgeyard/owner") // The error is ignored, because a new machine has no such file.
	return strings.TrimSpace(string(owner))
}

// ClaimName checks that a DNS name points to this machine, and returns an error if it points to another one.
// If the name leads here through NAT, claimName records that, so that setup.IsThisMachine accepts the name.
func ClaimName(ctx context.Context, name string, note func(format string, args ...any)) error {
	address, err := translatedAddress(name, setup.AddressesOf(ctx, name), setup.ReadOwnAddresses())
	if err != nil || !address.IsValid() {
		return err
	}
	// If Forgeyard is already installed here, do not assume that the DNS name refers to this machine. It
	// may now point to a new server, or belong to another fleet.
	if InstalledAs() != "" {
		return errServer.Because("%s resolves to %s, an address that this machine has not had before", name, address).Hinted("%s", foreignHint(address))
	}
	// This server is not installed yet, so it does not listen on these ports. If the address responds on one, it belongs to another machine.
	if answersAt(ctx, address, 80, 443, 7480) || hasOtherHostKey(ctx, netip.AddrPortFrom(address, 22), "/etc/ssh") {
		return errServer.Because("%s resolves to %s, where another machine answers", name, address).Hinted("%s", foreignHint(address))
	}
	if err := setup.RecordPublicAddress(ctx, address); err != nil {
		return errServer.Because("%v", err).Hinted("fix the cause, and repeat the command")
	}
	note("this machine has no public IPv4 address, so %s is assumed to reach it through NAT; %s now has that address", address, setup.PublicAddressFile)
	return nil
}

// translatedAddress checks that the DNS name points to this machine, given the addresses that it
// resolves to. If they all belong to this machine, it returns the zero address. If an address could lead
// here through NAT, it returns that address. If the name clearly points elsewhere, it returns an error.
func translatedAddress(name string, addresses []netip.Addr, own setup.OwnAddresses) (address netip.Addr, err error) {
	notOnInterface := setup.OwnAddresses{Interfaces: own.Interfaces}.Foreign(addresses)
	switch foreign := own.Foreign(addresses); {
	// An IP address must be on one of this machine's interfaces, because the daemon listens on it.
	case net.ParseIP(name) != nil && len(notOnInterface) > 0:
		return address, errServer.Because("%s is not an address of this machine", name).Hinted("give --server a DNS name that points at this machine")
	case len(addresses) == 0:
		return address, errServer.Because("no DNS record was found for %s", name).
			Hinted("create an A record with this machine's public address, and repeat the command once the name resolves; check with: getent hosts %s", name)
	case len(foreign) == 0:
		return address, nil
	case own.MayBeTranslated(foreign):
		return foreign[0], nil
	default:
		return address, errServer.Because("%s must resolve only to this machine, but it resolves to %s", name, JoinAddresses(foreign, " and ")).
			Hinted("%s", foreignHint(foreign...))
	}
}

func foreignHint(foreign ...netip.Addr) string {
	return "correct its A and AAAA records, and run the command on the server. If they are right, and your provider translates " +
		"the public address (NAT), first run: " + writeCommand(setup.PublicAddressFile, JoinAddresses(foreign, " "))
}

// writeCommand returns a command that writes a file which everybody may read. It avoids install, whose
// version in Ubuntu 26.04 cannot replace a file with the content of a pipe.
func writeCommand(file, words string) string {
	return fmt.Sprintf("sudo sh -c 'umask 022 && mkdir -p %s && echo %s >%s'", path.Dir(file), words, file)
}

// JoinAddresses formats addresses for a message.
func JoinAddresses(addresses []netip.Addr, separator string) string {
	var texts []string
	for _, address := range addresses {
		texts = append(texts, address.String())
	}
	return strings.Join(texts, separator)
}

// answersAt reports whether any of an address's TCP ports accepts a connection.
func answersAt(ctx context.Context, address netip.Addr, ports ...uint16) bool {
	var answered atomic.Bool
	var attempts tasks.Children
	for _, port := range ports {
		attempts.Go(func() {
			if conn, err := (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, "tcp", netip.AddrPortFrom(address, port).String()); err == nil {
				answered.Store(true)
				_ = conn.Close()
			}
		})
	}
	attempts.Wait()
	return answered.Load()
}

// RetainPrograms makes the programs that a fleet needs start at boot. It also keeps the package manager
// from removing them as unused dependencies. It does nothing unless this machine runs one of the daemons.
func RetainPrograms(ctx context.Context, fleet Fleet) error {
	folder, err := setup.Open(fleet.Folder.Dir) // Reload the fleet folder, because a restore may have just written its files.
	if err != nil {
		return err
	}
	var args []string
	if folder.UsesLocalPostgres() {
		args = append(args, "postgresql")
	}
	for _, host := range folder.Hosts {
		if !setup.IsThisMachine(ctx, host) {
			continue
		}
		changes, err := fleet.Change(ctx, host, machine.Retain, nil, args...)
		for change := range strings.Lines(changes) {
			fleet.Note("%s", strings.TrimSpace(change))
		}
		return err
	}
	return nil
}

var socketOwner = regexp.MustCompile(`users:\(\("([^"]+)"`)

// takenPorts returns a description of each port in serverPorts that is already in use. Its argument is the output of `ss -Hlntup`.
func takenPorts(sockets string) (taken []string) {
	for line := range strings.Lines(sockets) {
		fields := strings.Fields(line)
		if len(fields) < 5 {
			continue
		}
		protocol, port := fields[0], fields[4][strings.LastIndex(fields[4], ":")+1:]
		program := "another program"
		if owner := socketOwner.FindStringSubmatch(line); owner != nil {
			program = owner[1]
		}
		text := fmt.Sprintf("%s port %s is in use by %s", strings.ToUpper(protocol), port, program)
		if slices.Contains(serverPorts, protocol+" "+port) && !slices.Contains(taken, text) {
			taken = append(taken, text)
		}
	}
	return taken
}

// LabelIfBare sets a host's labels only if it has none, so that repeating the command does not overwrite the user's labels.
func LabelIfBare(ctx context.Context, fleet Fleet, host string, labels []string) error {
	link, err := fleet.Link(ctx, fleet.HostName(host))
	if err == nil && len(link.Labels) == 0 {
		_, err = Label(ctx, fleet, []string{host}, labels)
	}
	return err
}
