// This file renews a certificate, by replacing it, its key and its authority file in place, and records what was issued.

package pki

import (
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// issuedDir is the directory that holds a copy of every issued certificate. The copy makes it possible
// to revoke a certificate even if its machine is lost.
const issuedDir = "issued"

// ReadCertificate reads the first certificate of a PEM file. Errors match ErrFiles.
func ReadCertificate(file string) (*x509.Certificate, error) {
	certs, err := readCerts(file)
	if err != nil {
		return nil, err
	}
	return certs[0], nil
}

func readCerts(file string) ([]*x509.Certificate, error) {
	text, err := textfile.Read(file)
	if err != nil {
		return nil, ErrFiles.Wrap(err, "%s cannot be read", file)
	}
	certs, err := decodeCerts(text)
	if err != nil {
		return nil, ErrFiles.Wrap(err, "%s is not a certificate", file)
	}
	return certs, nil
}

// Record keeps a copy of the certificate, without its key, in the authority's directory.
func (i *Issued) Record(dir string) error {
	if err := os.MkdirAll(filepath.Join(dir, issuedDir), 0o700); err != nil {
		return ErrFiles.Wrap(err, "the issued certificate cannot be recorded")
	}
	return writeNew(filepath.Join(dir, issuedDir, SerialOf(i.Certificate).String()+".crt"), i.CertPEM)
}

// IssuedTo returns the certificates that were issued to the given kind and id. It searches the
// subdirectories of dir, the certificate authority's directory.
func IssuedTo(dir string, kind Kind, id string) []*x509.Certificate {
	files, _ := fs.Glob(os.DirFS(dir), "*/*.crt") // Glob fails only for an invalid pattern.
	var out []*x509.Certificate
	for _, file := range files {
		c, err := ReadCertificate(filepath.Join(dir, file))
		if err != nil {
			continue
		}
		if s, err := SubjectOf(c); err == nil && s.Kind == kind && s.ID == id && !slices.ContainsFunc(out, c.Equal) {
			out = append(out, c)
		}
	}
	return out
}

// KeyFileOf returns the path of a certificate's key file, which is NAME.key beside NAME.crt.
func KeyFileOf(certFile string) string {
	return strings.TrimSuffix(certFile, filepath.Ext(certFile)) + ".key"
}

// Renew replaces certFile and its key with new ones for the same subject, and updates the ca.crt next to them. The old certificate may have
// expired, but must be signed by one of the CAs in dir. If that CA has been retired, the certificate must also have been saved in dir by Record.
func Renew(dir, certFile string, v Validity) (*Issued, error) {
	old, err := ReadCertificate(certFile)
	if err != nil {
		return nil, err
	}
	if old.IsCA {
		return nil, ErrFiles.Because("%s is a certificate authority; extend it with forgeyard pki extend, or replace it with forgeyard pki rotate", certFile)
	}
	var issued *Issued
	var files []replacement
	if api, apiErr := ReadCertificate(filepath.Join(dir, APICAFile)); apiErr == nil && old.CheckSignatureFrom(api) == nil {
		hosts := old.DNSNames
		for _, ip := range old.IPAddresses {
			hosts = append(hosts, ip.String())
		}
		issued, err = IssueAPI(dir, hosts, v)
	} else {
		var bundle []byte
		issued, bundle, err = reissue(dir, old, v)
		files = append(files, replacement{filepath.Join(filepath.Dir(certFile), CAFile), bundle})
	}
	if err != nil {
		return nil, err
	}
	if end := issued.Certificate.NotAfter; time.Until(end) <= 0 && time.Until(v.or(CertificateLifetime).NotAfter) > 0 {
		return nil, ErrExpired.Because("%s cannot be renewed, because its certificate authority expired on %s", certFile, end.Format(time.DateOnly)).
			Hinted("run forgeyard pki extend --dir %s, and then renew every certificate", dir)
	}
	// Replace ca.crt first, so that a process that loads the new certificate already trusts its issuer.
	return issued, replaceFiles(append(files, replacement{KeyFileOf(certFile), issued.KeyPEM}, replacement{certFile, issued.CertPEM})...)
}

// Trusts reports whether one of the authorities in ca.crt has signed a certificate. It does not check the certificate's dates.
func (a *Authority) Trusts(cert *x509.Certificate) bool {
	return slices.ContainsFunc(a.bundle, func(ca *x509.Certificate) bool { return cert.CheckSignatureFrom(ca) == nil })
}

func isRecorded(dir string, cert *x509.Certificate) bool {
	subject, err := SubjectOf(cert)
	return err == nil && slices.ContainsFunc(IssuedTo(dir, subject.Kind, subject.ID), cert.Equal)
}

func reissue(dir string, old *x509.Certificate, v Validity) (*Issued, []byte, error) {
	ca, err := LoadAuthority(dir)
	if err != nil {
		return nil, nil, err
	}
	if !ca.Trusts(old) && !isRecorded(dir, old) {
		return nil, nil, ErrAuthority.Because("no certificate authority in %s signed this certificate; issue a new one instead", dir)
	}
	subject, err := SubjectOf(old)
	if err != nil {
		return nil, nil, err
	}
	issued, err := ca.Issue(subject, v)
	return issued, ca.BundlePEM(), err
}

type replacement struct {
	path string
	data []byte
}

// replaceFiles writes all new files completely before it renames any of them. A failed write therefore
// changes nothing, and a reader never sees a partial file.
func replaceFiles(files ...replacement) error {
	for _, f := range files {
		defer os.Remove(f.path + ".new") // Clean up after a failure. After a successful rename the file no longer exists.
		if err := f.stage(); err != nil {
			return err
		}
	}
	for _, f := range files {
		if err := os.Rename(f.path+".new", f.path); err != nil {
			return ErrFiles.Wrap(err, "%s cannot be replaced", f.path)
		}
	}
	if err := atomicfile.SyncDir(filepath.Dir(files[0].path)); err != nil {
		return ErrFiles.Wrap(err, "the directory cannot be synced")
	}
	return nil
}

// stage writes the new content to f.path + ".new". It copies the existing file's mode and owner,
// because the daemon that reads the file may run as a different user from the operator.
func (f replacement) stage() error {
	staged := f.path + ".new"
	_ = os.Remove(staged) // Remove a leftover of an interrupted run. If that fails, writeNew reports it.
	if err := writeNew(staged, f.data); err != nil {
		return err
	}
	old, err := os.Stat(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = os.Chmod(staged, old.Mode().Perm())
	}
	if err == nil && os.Geteuid() == 0 {
		owner := old.Sys().(*syscall.Stat_t)
		err = os.Chown(staged, int(owner.Uid), int(owner.Gid))
	}
	if err != nil {
		return ErrFiles.Wrap(err, "the mode and owner of %s cannot be kept", f.path)
	}
	return nil
}
