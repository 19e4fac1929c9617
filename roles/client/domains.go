// This file calls the routes of domains and their certificates.

package client

import (
	"context"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Domains lists the domains of all environments, and the stored certificates that none of them needs.
func (c *Client) Domains(ctx context.Context) (service.DomainList, error) {
	return get[service.DomainList](ctx, c, v1("domains"), nil)
}

// SetCertificate stores a certificate under a domain or a wildcard, and returns the domains that it serves.
func (c *Client) SetCertificate(ctx context.Context, name string, in service.CertificateRequest) (service.DomainList, error) {
	return post[service.DomainList](ctx, c, v1("domains", name, "certificate"), "", in)
}

// RemoveCertificate removes a stored certificate, and returns all domains.
func (c *Client) RemoveCertificate(ctx context.Context, name string) (service.DomainList, error) {
	return postOnce[service.DomainList](ctx, c, v1("domains", name, "certificate", "remove"), noFields{})
}
