// This file defines the rows of domains and their certificates.

package record

import (
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// CertificateScope returns the vault scope for a domain's certificates. Its secrets are named
// model.TLSAuto and model.TLSOwn, and each holds a chain and its key in PEM.
func CertificateScope(name string) vault.Scope { return vault.Scope{Kind: "certificate", Name: name} }

// IssuerScope returns the vault scope for the certificate issuer's private keys. The matching public keys are in forge.issuer_keys.
func IssuerScope() vault.Scope { return vault.Scope{Kind: "issuer", Name: "fleet"} }

// The names of the issuer's keys.
const (
	AccountKey = "account"
	LocalKey   = "localhost"
)

// Issuance is the coordinator's stored state for obtaining one domain's certificate.
type Issuance struct {
	Certificate model.Certificate `json:"certificate,omitzero"`
	IssuedBy    string            `json:"issued_by,omitempty"` // the ACME directory of the authority that issued the certificate
	RenewAt     time.Time         `json:"renew_at,omitzero"`
	AskAt       time.Time         `json:"ask_at,omitzero"`    // when to request renewal information; zero if the authority offers none
	Window      time.Time         `json:"window,omitzero"`    // the start of the renewal window in which RenewAt was chosen
	Replaces    string            `json:"replaces,omitempty"` // the id of Certificate in the ACME renewal information (ARI)

	// The remaining fields describe the ACME order for the next certificate. Directory identifies its certificate authority.
	Directory string    `json:"directory,omitempty"`
	Order     string    `json:"order,omitempty"`    // the URL of the ACME order
	Posted    string    `json:"posted,omitempty"`   // the URL of the challenge that the authority has been asked to validate
	Refusals  int       `json:"refusals,omitempty"` // the number of consecutive ACME orders that the certificate authority has refused
	Failures  int       `json:"mishaps,omitempty"`  // consecutive failures, not counting the CA's refusals
	RetryAt   time.Time `json:"retry_at,omitzero"`
	Error     string    `json:"error,omitempty"`
	Alarm     bool      `json:"alarm,omitempty"` // the failure is serious enough for a notification
}

// Domain is a domain name together with its certificate and the state of its issuance.
type Domain struct {
	Name, Environment string
	TLS               model.TLS
	Since             time.Time
	Thumbprint        string             // the ACME account's thumbprint; "" unless hosts should answer the domain's ACME challenges
	Certificate       *model.Certificate // nil if the vault holds no certificate for the domain
	Issuance          Issuance
	StoredAt          time.Time         // when Certificate was stored
	Daemons           []wire.Daemon     // the daemons behind this domain; set only for the console's domain
	Routes            map[string]string // the routes of the domain's environment
}

// expiryWarning is how long before a certificate expires the warning begins. It is capped at a sixth of the
// certificate's lifetime.
const expiryWarning = 14 * 24 * time.Hour

// ExpiresSoon reports whether the domain has a certificate that is about to expire, or has expired.
func (d Domain) ExpiresSoon(now time.Time) bool {
	c := d.Certificate
	return c != nil && c.NotAfter.Sub(now) < min(expiryWarning, c.NotAfter.Sub(c.NotBefore)/6)
}

// DomainsSQL selects the columns of Domain for the environment $1, or for all.
const DomainsSQL = `
SELECT d.name, d.environment, d.tls, d.since, coalesce(a.public, ''),
       CASE WHEN s.name IS NOT NULL THEN coalesce(o.certificate, i.state->'certificate') END, coalesce(i.state, '{}'), coalesce(s.set_at, d.since),
       ` + consoleDaemonsSQL + `,
       (SELECT e.settings->'routes' FROM forge.environments e WHERE e.name = d.environment) AS routes
  FROM forge.domains d
  LEFT JOIN forge.issuances i ON d.tls = 'auto' AND i.name = d.name
  LEFT JOIN LATERAL (SELECT * FROM forge.own_certificates o WHERE d.tls = 'own' AND o.name IN (d.name, '*' || substr(d.name, strpos(d.name, '.')))
                      ORDER BY o.name = d.name DESC LIMIT 1) o ON true
  LEFT JOIN forge.secrets s ON (s.kind, s.scope, s.name) = ('certificate', coalesce(o.name, i.name), d.tls) AND NOT s.removed
  LEFT JOIN forge.issuer_keys a ON a.name = 'account' AND d.tls = 'auto' AND d.name NOT LIKE '%.localhost'
        AND EXISTS (SELECT FROM forge.secrets k WHERE (k.kind, k.name) = ('issuer', 'account') AND NOT k.removed)
 WHERE $1 IN ('', d.environment) ORDER BY d.name`

// expiredKeysSQL removes the private keys of expired TLS certificates that no domain uses. A key for
// which no certificate was issued is removed after a week, when its ACME order must have expired.
const expiredKeysSQL = `
WITH own AS (
  DELETE FROM forge.own_certificates o WHERE (o.certificate->>'not_after')::timestamptz < coordination.clock()
     AND NOT EXISTS (SELECT FROM forge.domains d WHERE d.tls = 'own' AND o.name IN (d.name, '*' || substr(d.name, strpos(d.name, '.')))) RETURNING name)
UPDATE forge.secrets s SET removed = true WHERE s.kind = 'certificate' AND NOT s.removed AND CASE
  WHEN s.name = 'own' THEN s.scope IN (TABLE own)
  WHEN EXISTS (SELECT FROM forge.domains d WHERE (d.name, d.tls) = (s.scope, 'auto')) THEN false
  ELSE coalesce((SELECT (i.state->'certificate'->>'not_after')::timestamptz FROM forge.issuances i WHERE i.name = s.scope), s.set_at + interval '7 days')
       < coordination.clock() END`

// QueueSecretExpiry deletes the keys of unused domains whose certificates have expired.
// It also deletes old versions of secrets that no stored rollout refers to.
func QueueSecretExpiry(b *pgx.Batch) {
	b.Queue(`SELECT forge.lock_secrets()`)
	b.Queue(expiredKeysSQL)
	vault.QueuePrune(b)
}

// DigestOf returns a digest of everything that a host must know about an environment's domains, or "" if it has none.
func DigestOf(domains []Domain) string {
	if len(domains) == 0 {
		return ""
	}
	sum := sha256.New()
	for _, d := range domains {
		fmt.Fprintln(sum, d.Name, d.TLS, d.Since.UnixMicro(), d.Thumbprint)
		if c := d.Certificate; c != nil {
			fmt.Fprintln(sum, c.Name, c.Digest)
		}
		for _, daemon := range d.Daemons {
			fmt.Fprintln(sum, daemon)
		}
	}
	if routes := domains[0].Routes; len(routes) > 0 {
		fmt.Fprintln(sum, routes) // fmt sorts the keys of a map.
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:16])
}

// Describe summarizes the certificate chain that is stored for a domain name. The chain begins with the leaf.
func Describe(name string, leaf *x509.Certificate, chain [][]byte) model.Certificate {
	return model.Certificate{
		Name: name, Issuer: leaf.Issuer.String(), Serial: leaf.SerialNumber.Text(16), NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter,
		Digest: fmt.Sprintf("sha256:%x", sha256.Sum256(slices.Concat(chain...))),
	}
}

// DomainHosts returns the hosts that serve the environment's current domain configuration, and those
// that do not yet. It considers only hosts that are present and have an order for the environment.
func (s Snapshot) DomainHosts(e *Environment) (serving, behind []string) {
	digest := DigestOf(e.Domains)
	for _, h := range s.Hosts {
		switch o, ordered := e.Orders[h.Name]; {
		case !ordered || o.Wanted.Leave || !h.Present:
		case e.Reports[h.Name].Domains == digest:
			serving = append(serving, h.Name)
		case e.IsConsole() && e.Reports[h.Name].DomainProblem != "" && s.servedByAny(e, digest):
			// Do not count this host as lagging. Every host is told to serve the console, but some cannot, because
			// another program uses their HTTP ports. That is harmless, since DNS does not point to them.
		default:
			behind = append(behind, h.Name)
		}
	}
	return serving, behind
}

func (s Snapshot) servedByAny(e *Environment, digest string) bool {
	return slices.ContainsFunc(s.Hosts, func(h model.Host) bool { return h.Present && e.Reports[h.Name].Domains == digest })
}

// AbsentHosts lists the disconnected hosts that should run the environment. DNS may still direct the
// certificate authority's validation requests to them.
func (s Snapshot) AbsentHosts(e *Environment) (absent []string) {
	for _, h := range s.Hosts {
		if o, ordered := e.Orders[h.Name]; ordered && !o.Wanted.Leave && !h.Present {
			absent = append(absent, h.Name)
		}
	}
	return absent
}
