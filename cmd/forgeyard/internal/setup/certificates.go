// The folder's certificates: how long they last, when they are due for renewal, and renewing them.

package setup

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const day = 24 * time.Hour

// Lifetimes of certificates, in days.
const (
	machineDays  = 5*365 + 1
	apiDays      = 824 // Apple's systems refuse more than 825 days, even from a private authority, and a certificate starts an hour early
	adminDays    = 365
	shortestDays = 90 // a certificate must be due for renewal before doctor warns of its last 30 days
)

// authorityNotice is how long before the authority's expiry the fleet commands mention it. Doctor warns from the same day.
const authorityNotice = 180 * day

// Certificate is a certificate in the folder that one of the folder's authorities has issued.
type Certificate struct {
	File     string // in the folder
	Path     string // on the machine; "" for the admin's certificate
	Expires  time.Time
	Due      bool // it is past half of its life, and a new one would last longer
	validity pki.Validity
}

func checkCertificateDays(days *int) error {
	if days != nil && (*days < shortestDays || *days > machineDays) {
		return fmt.Errorf("certificate_days is %d; it must be between %d and %d", *days, shortestDays, machineDays)
	}
	return nil
}

// validity returns the period of a new certificate that may last the given days. The certificates of different machines expire
// up to a week apart, so that a missed renewal stops one machine before it stops the fleet.
func (f Fleet) validity(host string, days int) pki.Validity {
	if f.certificateDays != nil {
		days = min(days, *f.certificateDays)
	}
	place := max(0, slices.Index(f.Machines(), host)) % 12
	return pki.Validity{NotAfter: time.Now().Add(time.Duration(days-place*min(7, days/52)) * day)}
}

// isDue reports whether a certificate should be renewed by an authority that expires at limit.
func isDue(cert *x509.Certificate, limit, now time.Time) bool {
	half := cert.NotBefore.Add(cert.NotAfter.Sub(cert.NotBefore) / 2)
	// An expired certificate is always due, so that the attempt reports an authority that has expired too.
	return now.After(cert.NotAfter) || now.After(half) && limit.After(cert.NotAfter)
}

// Certificates lists a machine's certificates, except for an API certificate from the user's own authority.
func (f Fleet) Certificates(host string) (all []Certificate, err error) {
	for _, file := range f.standardFiles(host) {
		path, name := filepath.Join(f.HostDir(host), file.Source), filepath.Base(file.Source)
		if filepath.Ext(name) != ".crt" || name == pki.CAFile {
			continue
		}
		if name == "api.crt" {
			// The user's own file may have a form that only the daemon can read, so an error also means that it is not the fleet's.
			cert, unreadable := pki.ReadCertificate(path)
			ca, missing := pki.ReadCertificate(filepath.Join(pkiDir(f.Dir), pki.APICAFile))
			if cmp.Or(unreadable, missing) == nil && cert.CheckSignatureFrom(ca) == nil {
				all = append(all, Certificate{path, file.Path, cert.NotAfter, isDue(cert, ca.NotAfter, time.Now()), f.validity(host, apiDays)})
			}
			continue
		}
		c, err := f.readCertificate(path, f.validity(host, machineDays))
		if err != nil {
			return nil, err
		}
		c.Path = file.Path
		all = append(all, c)
	}
	return all, nil
}

// AdminCertificate returns the certificate with which the folder's commands call the fleet.
func (f Fleet) AdminCertificate() (Certificate, error) {
	return f.readCertificate(filepath.Join(f.Dir, "admin", "admin.crt"), f.validity("", adminDays))
}

func (f Fleet) readCertificate(file string, next pki.Validity) (Certificate, error) {
	ca, err := pki.LoadAuthority(pkiDir(f.Dir))
	if err != nil {
		return Certificate{}, err
	}
	cert, err := pki.ReadCertificate(file)
	if err != nil {
		return Certificate{}, err
	}
	return Certificate{File: file, Expires: cert.NotAfter, Due: isDue(cert, ca.Expires(), time.Now()), validity: next}, nil
}

// Renew replaces certificates in the folder by new ones for the same holders.
func (f Fleet) Renew(certificates ...Certificate) error {
	for _, c := range certificates {
		if err := f.Record(c.File); err != nil {
			return err
		}
		if _, err := pki.Renew(pkiDir(f.Dir), c.File, c.validity); err != nil {
			return err
		}
		if err := f.Record(c.File); err != nil {
			return err
		}
	}
	return nil
}

// Record makes sure that the authority's directory has a copy of a certificate, by which it can be revoked later.
// Earlier releases kept no copy of the certificates that they renewed.
func (f Fleet) Record(file string) error {
	cert, err := pki.ReadCertificate(file)
	if err != nil {
		return err
	}
	holder, err := pki.SubjectOf(cert)
	if err != nil || slices.ContainsFunc(pki.IssuedTo(pkiDir(f.Dir), holder.Kind, holder.ID), cert.Equal) {
		return nil // an API certificate has no holder, and cannot be revoked
	}
	issued := pki.Issued{Certificate: cert, CertPEM: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})}
	return issued.Record(pkiDir(f.Dir))
}

// AuthorityNotes returns advice if the authority is near its end, because no renewal lasts beyond that.
func (f Fleet) AuthorityNotes() []string {
	ca, err := pki.LoadAuthority(pkiDir(f.Dir))
	if err != nil || time.Until(ca.Expires()) > authorityNotice { // Open has reported the error
		return nil
	}
	return []string{fmt.Sprintf("the authority and all its certificates end on %s; run forgeyard pki extend --dir %s, and then forgeyard fleet renew",
		ca.Expires().Format(time.DateOnly), pkiDir(f.Dir))}
}

// Revocation returns the request that revokes all valid certificates which a machine has had for a role.
func (f Fleet) Revocation(host string, r Role, reason string) (model.RevokeRequest, error) {
	request := model.RevokeRequest{Holder: string(r.Kind()) + " " + host, Reason: reason}
	subject, err := f.Subject(host, r)
	if err := cmp.Or(err, f.Record(f.Certificate(host, r))); err != nil {
		return request, err
	}
	for _, cert := range pki.IssuedTo(pkiDir(f.Dir), subject.Kind, subject.ID) {
		if time.Now().Before(cert.NotAfter) {
			request.Certificates = append(request.Certificates, fsm.Revocation{ID: pki.SerialOf(cert), Expires: fsm.UnixMilli(cert.NotAfter.UnixMilli())})
		}
	}
	return request, nil
}
