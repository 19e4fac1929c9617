// This file manages the folder's certificates: how long they last, when they are due for renewal, and renewing them.

package setup

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Certificates issues, renews and reads the certificates in a folder.
type Certificates struct{ fleet Fleet }

// Certificates returns the manager of the folder's certificates.
func (f Fleet) Certificates() Certificates { return Certificates{fleet: f} }

const day = 24 * time.Hour

// Lifetimes of certificates, in days.
const (
	machineDays = 5*365 + 1
	// apiDays is the lifetime of an API certificate. Apple's systems refuse a certificate that is valid for more than
	// 825 days, even from a private CA. The value is one day less because certificates are backdated by an hour.
	apiDays   = 824
	adminDays = 365
	// shortestDays is the minimum lifetime of a certificate, in days. It is long enough for the certificate
	// to become due for renewal before doctor warns about it, which happens 30 days before expiry.
	shortestDays = 90
)

// authorityNotice is how long before the CA expires the `forgeyard fleet` commands begin to warn about it. Doctor uses the same threshold.
const authorityNotice = 180 * day

// Certificate describes a certificate in the fleet's folder. Its issuer is one of the certificate authorities in the same folder.
type Certificate struct {
	File     string // File is the certificate's path in the fleet's folder.
	Path     string // Path is the path on the machine. It is empty for the admin's certificate.
	Expires  time.Time
	Due      bool // Due is set if half of the lifetime has passed and a new certificate would last longer.
	Retired  bool // Retired is set if a rotation has retired the issuing authority. It implies Due.
	validity pki.Validity
}

func checkCertificateDays(days *int) error {
	if days != nil && (*days < shortestDays || *days > machineDays) {
		return fmt.Errorf("certificate_days is %d; it must be between %d and %d", *days, shortestDays, machineDays)
	}
	return nil
}

// validity returns the validity period for a new certificate with a lifetime of at most the given days. The certificates of different
// machines expire up to a week apart, so that a missed renewal stops one machine before it stops the fleet.
func (certs Certificates) validity(host string, days int) pki.Validity {
	if certs.fleet.certificateDays != nil {
		days = min(days, *certs.fleet.certificateDays)
	}
	place := max(0, slices.Index(certs.fleet.Machines(), host)) % 12
	return pki.Validity{NotAfter: time.Now().Add(time.Duration(days-place*min(7, days/52)) * day)}
}

// isDue reports whether cert should be renewed. The limit argument is the time at which its CA expires.
func isDue(cert *x509.Certificate, limit, now time.Time) bool {
	half := cert.NotBefore.Add(cert.NotAfter.Sub(cert.NotBefore) / 2)
	// Always try to renew an expired certificate. If its CA has expired too, the attempt fails and reports that.
	return now.After(cert.NotAfter) || now.After(half) && limit.After(cert.NotAfter)
}

// Of lists a machine's certificates, except for an API certificate from the user's own CA.
func (certs Certificates) Of(host string) (all []Certificate, err error) {
	for _, file := range certs.fleet.HostFiles().standardFiles(host) {
		path, name := filepath.Join(certs.fleet.HostDir(host), file.Source), filepath.Base(file.Source)
		if filepath.Ext(name) != ".crt" || name == pki.CAFile {
			continue
		}
		if name == "api.crt" {
			if cert, ca, ours := certs.readAPICertificate(path); ours {
				all = append(all, Certificate{path, file.Path, cert.NotAfter, isDue(cert, ca.NotAfter, time.Now()), false, certs.validity(host, apiDays)})
			}
			continue
		}
		c, err := certs.read(path, certs.validity(host, machineDays))
		if err != nil {
			return nil, err
		}
		c.Path = file.Path
		all = append(all, c)
	}
	return all, nil
}

// readAPICertificate reads an API certificate, and reports whether the fleet's own CA issued it. A file that
// cannot be read is treated as a user-supplied certificate, because the daemon may still be able to read it.
func (certs Certificates) readAPICertificate(file string) (cert, ca *x509.Certificate, ours bool) {
	cert, unreadable := pki.ReadCertificate(file)
	ca, missing := pki.ReadCertificate(filepath.Join(pkiDir(certs.fleet.Dir), pki.APICAFile))
	return cert, ca, unreadable == nil && missing == nil && cert.CheckSignatureFrom(ca) == nil
}

// Cluster returns the id of the fleet's cluster.
func (certs Certificates) Cluster() (fsm.ClusterID, error) {
	ca, err := pki.LoadAuthority(pkiDir(certs.fleet.Dir))
	if err != nil {
		return fsm.ClusterID{}, err
	}
	return ca.Cluster(), nil
}

// Admin returns the admin certificate in the fleet's folder, which CLI commands use to call the fleet.
func (certs Certificates) Admin() (Certificate, error) {
	return certs.read(filepath.Join(certs.fleet.Dir, "admin", "admin.crt"), certs.validity("", adminDays))
}

func (certs Certificates) read(file string, next pki.Validity) (Certificate, error) {
	ca, err := pki.LoadAuthority(pkiDir(certs.fleet.Dir))
	if err != nil {
		return Certificate{}, err
	}
	cert, err := pki.ReadCertificate(file)
	if err != nil {
		return Certificate{}, err
	}
	retired := !ca.Trusts(cert)
	return Certificate{File: file, Expires: cert.NotAfter, Due: retired || isDue(cert, ca.Expires(), time.Now()), Retired: retired, validity: next}, nil
}

// Renew reissues the given certificates in the fleet folder, keeping their identities.
func (certs Certificates) Renew(certificates ...Certificate) error {
	for _, c := range certificates {
		if err := certs.Record(c.File); err != nil {
			return err
		}
		if _, err := pki.Renew(pkiDir(certs.fleet.Dir), c.File, c.validity); err != nil {
			return err
		}
		if err := certs.Record(c.File); err != nil {
			return err
		}
	}
	return nil
}

// Record ensures that the CA's directory has a copy of a certificate, which is needed to revoke it
// later. Forgeyard before 0.7.0 kept no copy of renewed certificates.
func (certs Certificates) Record(file string) error {
	cert, err := pki.ReadCertificate(file)
	if err != nil {
		return err
	}
	holder, err := pki.SubjectOf(cert)
	if err != nil || slices.ContainsFunc(pki.IssuedTo(pkiDir(certs.fleet.Dir), holder.Kind, holder.ID), cert.Equal) {
		return nil // Skip an API certificate, which identifies no node, agent or user, and so cannot be revoked.
	}
	issued := pki.Issued{Certificate: cert, CertPEM: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})}
	return issued.Record(pkiDir(certs.fleet.Dir))
}

// AuthorityNotes returns advice if the authority expires soon, because a renewed certificate cannot outlast it.
func (certs Certificates) AuthorityNotes() []string {
	ca, err := pki.LoadAuthority(pkiDir(certs.fleet.Dir))
	if err != nil || time.Until(ca.Expires()) > authorityNotice { // An error is ignored here, because Open has already reported it.
		return nil
	}
	return []string{fmt.Sprintf("the authority and all its certificates end on %s; run forgeyard pki extend --dir %s, and then forgeyard fleet renew",
		ca.Expires().Format(time.DateOnly), pkiDir(certs.fleet.Dir))}
}

// Revocation returns the request that revokes all valid certificates which a machine has had for a role.
func (certs Certificates) Revocation(host string, r Role, reason string) (model.RevokeRequest, error) {
	request := model.RevokeRequest{Holder: string(r.Kind()) + " " + host, Reason: reason}
	subject, err := certs.Subject(host, r)
	if err != nil {
		return request, err
	}
	if err := certs.Record(certs.File(host, r)); err != nil {
		return request, err
	}
	for _, cert := range pki.IssuedTo(pkiDir(certs.fleet.Dir), subject.Kind, subject.ID) {
		if time.Now().Before(cert.NotAfter) {
			request.Certificates = append(request.Certificates, fsm.Revocation{ID: pki.SerialOf(cert), Expires: fsm.UnixMilli(cert.NotAfter.UnixMilli())})
		}
	}
	return request, nil
}

// File returns the path, within the fleet folder, of a machine's certificate for role r.
func (certs Certificates) File(host string, r Role) string {
	return filepath.Join(certs.fleet.HostDir(host), r.folder(), string(r.Kind())+".crt")
}

// Subject returns the subject of a host's certificate for a role.
func (certs Certificates) Subject(host string, r Role) (pki.Subject, error) {
	cert, err := pki.ReadCertificate(certs.File(host, r))
	if err != nil {
		return pki.Subject{}, err
	}
	return pki.SubjectOf(cert)
}

// Retire deletes a machine's certificates for the given roles, so that the next Open issues new ones.
// It records the old certificates in p, so that the restore revokes them.
func (certs Certificates) Retire(p *Progress, host string, roles ...Role) error {
	for _, r := range roles {
		request, err := certs.Revocation(host, r, "forgeyard fleet restore")
		if err != nil {
			return err
		}
		if err := os.Remove(certs.File(host, r)); err != nil {
			return err
		}
		if err := os.Remove(pki.KeyFileOf(certs.File(host, r))); err != nil {
			return err
		}
		if len(request.Certificates) > 0 {
			p.Revocations = append(p.Revocations, request)
		}
	}
	return nil
}
