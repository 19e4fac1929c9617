// This file checks that this machine can become a fleet of one server, for forgeyard init --server.

package installer

import (
	"context"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

var errServer = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-INIT-006", Message: "this machine cannot become the server"}

// serverPorts are those of visitors, the daemon and the API, as ss names them.
var serverPorts = []string{"tcp 80", "tcp 443", "tcp 7443", "tcp 7480", "udp 7443", "udp 7444"}

// CheckServer refuses a name that does not lead to this machine, a name or a folder other than the installed one, and a machine
// on which the first installation would fail.
func CheckServer(ctx context.Context, dir, name string) error {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return errServer.Because("systemd does not run on this machine").
			Hinted("run the command on a Linux server; to try Forgeyard here, use forgeyard dev or forgeyard standalone")
	}
	if !setup.IsThisMachine(ctx, name) {
		addresses, _ := net.DefaultResolver.LookupHost(ctx, name) // The message covers every failure.
		return foreignName(name, addresses)
	}
	owner, _ := os.ReadFile("/opt/forgeyard/owner") // A new machine has none.
	if err := setup.CheckServerFolder(dir, name, strings.TrimSpace(string(owner))); err != nil {
		return err
	}
	if len(owner) > 0 { // The ports are Forgeyard's own.
		return nil
	}
	sockets, _ := setup.AsUser(ctx, "root", "ss", "-Hlntup").Output() // Without ss, the daemon or the keeper reports a taken port.
	if taken := takenPorts(string(sockets)); taken != nil {
		return errServer.Because("%s; nothing was changed", strings.Join(taken, ", and ")).
			Hinted("move that program to other ports, or turn it off with sudo systemctl disable --now UNIT; then repeat the command")
	}
	return nil
}

func foreignName(name string, addresses []string) error {
	switch {
	case net.ParseIP(name) != nil:
		return errServer.Because("%s is not an address of this machine", name).Hinted("give --server a DNS name that points at this machine")
	case len(addresses) == 0:
		return errServer.Because("no DNS record was found for %s", name).
			Hinted("create an A record with this machine's public address, and repeat the command when this prints it: getent hosts %s", name)
	}
	return errServer.Because("%s must lead only to this machine, but it leads to %s", name, strings.Join(addresses, " and ")).
		Hinted("correct its A and AAAA records, and run the command on the server. If they are right, and your provider translates "+
			"the public address (NAT), first run: echo '127.0.1.1 %s' | sudo tee -a /etc/hosts", name)
}

var socketOwner = regexp.MustCompile(`users:\(\("([^"]+)"`)

// takenPorts describes those of serverPorts that appear in the output of ss -Hlntup.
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

// LabelIfBare gives labels to a deploy host that has none, so that a repeated command does not undo the user's choice.
func LabelIfBare(ctx context.Context, in Installer, host string, labels []string) error {
	link, err := in.link(ctx, in.label(host))
	if err == nil && len(link.Labels) == 0 {
		_, err = Label(ctx, in, []string{host}, labels)
	}
	return err
}
