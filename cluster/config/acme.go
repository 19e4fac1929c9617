// This file configures the ACME account with which certificates for domains are ordered.

package config

import (
	"net/mail"
	"net/url"
)

// ACME configures the certificate authority for domains. There is no default, because choosing an authority implies accepting its terms of service.
type ACME struct {
	Email     string `ron:"email" doc:"contact address of the account; setting it accepts the authority's terms"`
	Directory string `ron:"directory" doc:"URL of the authority's ACME directory; the same on every daemon"`
	CA        string `ron:"ca" doc:"PEM file with the roots of that URL, for a private authority"`
}

func (c *checker) acme() {
	a := c.l.ACME
	if a == (ACME{}) {
		return
	}
	if address, err := mail.ParseAddress(a.Email); err != nil || address.Address != a.Email {
		c.invalid("acme.email", "write it like ops@example.org", "an ACME account needs a mail address")
	}
	if u, err := url.Parse(a.Directory); err != nil || u.Scheme != "https" || u.Host == "" {
		c.invalid("acme.directory", "Let's Encrypt has https://acme-v02.api.letsencrypt.org/directory", "an ACME account needs the https URL of a directory")
	}
}
