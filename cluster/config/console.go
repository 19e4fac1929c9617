// This file defines the public name of the console and the API.

package config

import (
	"net/netip"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Console makes the hosts serve the console and the API at https://Name, with an automatic certificate. It is off while Name is
// empty.
type Console struct {
	Name      string   `ron:"name" doc:"DNS name at which the hosts serve the console and the API on port 443; the same on every daemon"`
	Addresses []string `ron:"addresses" doc:"IP addresses and CIDR ranges that may use that name; everybody when empty"`
}

// URL returns the console's public URL, or "" if no name is configured.
func (c Console) URL() string {
	if c.Name == "" {
		return ""
	}
	return "https://" + c.Name
}

// Ranges returns the parsed Addresses, or an error for the first invalid entry.
func (c Console) Ranges() (ranges []netip.Prefix, err error) {
	for _, entry := range c.Addresses {
		prefix, err := userinput.ParseRange(entry)
		if err != nil {
			return nil, err
		}
		ranges = append(ranges, prefix)
	}
	return ranges, userinput.CheckPrefixLengths(ranges)
}

// consoleName matches the DNS names for which a certificate authority issues certificates. Their last label begins with a letter.
var consoleName = lazyregexp.New(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)

func (c *checker) console() {
	console := c.l.Console
	if _, err := console.Ranges(); err != nil {
		c.invalid("console.addresses", `write it like ["203.0.113.7", "2001:db8::/48"]`, "%v", err)
	}
	switch name := console.Name; {
	case name == "" && len(console.Addresses) > 0:
		c.invalid("console.addresses", "add console.name; to restrict port 7480, use a firewall",
			"the list applies only to the console's public name, and none is set")
	case name == "":
	case len(name) > 253 || !consoleName.MatchString(name):
		c.invalid("console.name", "write it in lower case and without a scheme or port, like console.example.org", "%.80q is not a DNS name", name)
	case c.l.ACME.Directory == "" && !strings.HasSuffix(name, ".localhost"):
		c.invalid("console.name", "add the setting acme; on one server, give forgeyard init an --acme-email",
			"%s needs a certificate, and there is no ACME account", name)
	case !c.l.API.TLS && !Loopback(c.l.Agents.Listen):
		c.invalid("console.name", "set api.tls", "hosts on other machines would forward their visitors' tokens in plain text")
	}
}
