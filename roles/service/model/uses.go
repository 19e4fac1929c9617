// This file lets environments reach each other. One listens on its host's private address, and another names it in
// `uses` to get that address.

package model

import (
	"fmt"
	"net"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// PrivateAddress stands for each host's own private address in `listen`, as in private:5432.
const PrivateAddress = "private"

// LocalAddress is the private address of a host that is not in a private network. It is assigned to the host's loopback
// device, so the host's containers can reach it and other hosts cannot. It is from a range that is not routed (RFC
// 2544).
const LocalAddress = "198.18.0.1"

// ListensPrivately reports whether the value of a `listen` setting refers to the host's private address.
func ListensPrivately(listen string) bool { return strings.HasPrefix(listen, PrivateAddress+":") }

// usedName matches a name that is valid as a host name and, in upper case, as the prefix of a variable.
var usedName = lazyregexp.New(`^[a-z]([a-z0-9-]{0,30}[a-z0-9])?$`)

func usedVariables(name string) (host, port string) {
	prefix := strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
	return prefix + "_HOST", prefix + "_PORT"
}

func (s Settings) checkUses() error {
	if len(s.Uses) > maxNamed {
		return fmt.Errorf("uses: %d environments; the limit is %d", len(s.Uses), maxNamed)
	}
	for _, name := range names(s.Uses) {
		host, port := usedVariables(name)
		_, setsHost := s.Env[host]
		_, setsPort := s.Env[port]
		switch used := s.Uses[name]; {
		case !usedName.MatchString(name) || name == "localhost" || name == "forgeyard":
			return fmt.Errorf("uses: %.40q cannot be a host name; use lower-case letters, digits and hyphens, like {db: db/production}", name)
		case !environmentName.MatchString(used):
			return fmt.Errorf("uses.%s: %.140q is not PROJECT/NAME in lower case, like db/production", name, used)
		case used == s.Name:
			return fmt.Errorf("uses.%s: an environment cannot use itself", name)
		case setsHost || setsPort:
			return fmt.Errorf("uses.%s: this entry already sets %s and %s; remove them from env", name, host, port)
		}
	}
	return nil
}

// UsedVariables returns the variables NAME_HOST and NAME_PORT for each environment that the revision uses.
func (r Revision) UsedVariables() map[string]string {
	variables := map[string]string{}
	for name, address := range r.Addresses {
		hostVariable, portVariable := usedVariables(name)
		// Ignore the error: the address was generated during the rollout, so it is valid.
		variables[hostVariable], variables[portVariable], _ = net.SplitHostPort(address)
	}
	return variables
}

// UsedHosts returns the IP addresses of the used environments, keyed by their DNS names from the
// `uses` setting. The revision's containers can resolve these names.
func (r Revision) UsedHosts() map[string]string {
	hosts := map[string]string{}
	for name, address := range r.Addresses {
		hosts[name], _, _ = net.SplitHostPort(address) // The address was generated during the rollout, so it is valid.
	}
	return hosts
}
