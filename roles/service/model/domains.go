// This file defines domains and their certificates, and the static folders that the proxy serves itself.

package model

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// These errors are returned by the routes for domains.
var (
	ErrDomain      = &access.Fault{Status: http.StatusConflict, Code: "FY-DOMAIN-001", Message: "the environment cannot have this domain"}
	ErrCertificate = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-DOMAIN-002", Message: "the certificate cannot be used",
		Hint: "give the chain and its key in PEM, without a password",
	}
)

// TLS says where the certificates of an environment's domains come from. The zero value is TLSAuto.
type TLS string

// These are the values of TLS.
const (
	TLSAuto TLS = "auto" // TLSAuto gets certificates through ACME. For names under localhost, the fleet signs them itself.
	TLSOwn  TLS = "own"  // uploaded with `forgeyard domain set`
	TLSNone TLS = "none" // plain HTTP, for hosts behind a load balancer
)

// Certificate describes a certificate, without its key.
type Certificate struct {
	Name      string    `json:"name"` // the domain or wildcard under which it is stored
	Issuer    string    `json:"issuer"`
	Serial    string    `json:"serial"` // in hexadecimal
	Digest    string    `json:"digest"` // the digest of the whole chain
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
}

// DomainState is the overall state of a domain.
type DomainState string

// These are the states of a domain.
const (
	DomainReady   DomainState = "ready"   // its connected hosts serve it, with a valid certificate if it needs one
	DomainWaiting DomainState = "waiting" // it is waiting for its hosts or for the certificate authority
	DomainWarning DomainState = "warning" // it is served, but its certificate expires soon or cannot be renewed
	DomainFailing DomainState = "failing" // visitors get an error
	DomainUnused  DomainState = "unused"  // an uploaded certificate that no environment uses
)

// Domain is a host name at which an environment is served.
type Domain struct {
	Name        string       `json:"name"`
	Environment string       `json:"environment,omitempty"`
	Console     bool         `json:"console,omitempty"` // true for the console's public domain name, which has no environment
	TLS         TLS          `json:"tls"`
	State       DomainState  `json:"state"`
	Detail      string       `json:"detail,omitempty"` // why the domain is not ready, including any message from the CA
	Certificate *Certificate `json:"certificate,omitempty"`
	NextOrder   time.Time    `json:"next_order,omitzero"` // the time of the next renewal, or of the next retry after a failure
}

// Works reports whether visitors are served at the domain.
func (d Domain) Works() bool { return d.State == DomainReady || d.State == DomainWarning }

// HasFailedBy reports whether it is pointless to wait for a pending domain, because it cannot start working before the deadline.
func (d Domain) HasFailedBy(deadline, now time.Time) bool {
	return d.State == DomainFailing || now.After(deadline) || d.Certificate == nil && d.NextOrder.After(deadline)
}

// DomainList is the response of the routes for domains.
type DomainList struct {
	Meta
	Domains []Domain `json:"domains"`
	// LocalAuthority is the PEM certificate of the authority that signs names under localhost. It is created when it is
	// first needed.
	LocalAuthority string `json:"local_authority,omitempty"`
}

// Console returns the console's public name, or the zero value if the fleet has none.
func (l DomainList) Console() Domain {
	if i := slices.IndexFunc(l.Domains, func(d Domain) bool { return d.Console }); i >= 0 {
		return l.Domains[i]
	}
	return Domain{}
}

// CertificateRequest uploads a certificate that the user has obtained elsewhere. Both fields are in PEM format.
type CertificateRequest struct {
	Chain string `json:"chain"`
	Key   string `json:"key"`
}

// Public reports whether the environment receives requests, through a port or a domain.
func (s Settings) Public() bool { return s.Listen != "" || len(s.Domains) > 0 }

// Wildcard returns the wildcard name that covers a domain, or "" if there is none.
func Wildcard(name string) string {
	if first, rest, ok := strings.Cut(name, "."); ok && first != "" {
		return "*." + rest
	}
	return ""
}

// IsLocal reports whether a name is under localhost, and so resolves only to the visitor's own machine.
func IsLocal(name string) bool { return strings.HasSuffix(name, ".localhost") }

// These are the maximum numbers of domains and of static folders.
const (
	maxDomains = 100
	maxStatic  = 32
)

var domainName = lazyregexp.New(`^(\*\.)?([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)

// CheckDomain returns an error unless name is a valid domain or a wildcard such as *.example.org.
func CheckDomain(name string) error {
	switch {
	case len(name) <= 253 && domainName.MatchString(name):
		return nil
	case strings.ContainsAny(name, "/:"):
		return fmt.Errorf("%.80q is not a domain; leave out the scheme, the port and the path", name)
	case strings.ContainsFunc(name, func(r rune) bool { return r > '~' }):
		return fmt.Errorf("%.80q is not a domain; write an international name in Punycode, beginning with xn--", name)
	}
	return fmt.Errorf("%.80q is not a domain; write it in lower case, like shop.example.org", name)
}

func (s Settings) checkDomains() error {
	switch {
	case s.TLS != "" && s.TLS != TLSAuto && s.TLS != TLSOwn && s.TLS != TLSNone:
		return fmt.Errorf("tls: %.40q is not auto, own or none", s.TLS)
	case s.TLS != "" && len(s.Domains) == 0:
		return errors.New("tls: this field needs domains; add them like domains: [shop.example.org]")
	case len(s.Domains) > maxDomains:
		return fmt.Errorf("domains: %d entries; the limit is %d", len(s.Domains), maxDomains)
	}
	for i, name := range s.Domains {
		switch err := CheckDomain(name); {
		case err != nil:
			return fmt.Errorf("domains[%d]: %w", i, err)
		case slices.Contains(s.Domains[:i], name):
			return fmt.Errorf("domains[%d]: %s is listed twice", i, name)
		case name[0] == '*' && cmp.Or(s.TLS, TLSAuto) == TLSAuto && !IsLocal(name):
			return fmt.Errorf("domains[%d]: a wildcard certificate cannot be issued automatically; list the names, or use tls: own", i)
		}
	}
	return nil
}

// Mount is one entry of the `static` section of service.yaml, in normalized form. It maps a URL path prefix to a
// folder.
type Mount struct {
	Prefix string // the URL path prefix, which begins and ends with a slash
	Folder string // relative to the revision's folder
	// InImage is the folder inside the container image that a host copies to Folder. It is empty if the static files
	// come from the release instead.
	InImage string
}

// imagePrefix marks a folder in the `static` section of service.yaml as being inside the container image.
const imagePrefix = "image:"

// inImage reports whether an entry of the `static` section refers to a folder inside the container image, and returns that folder's path.
func inImage(folder string) (string, bool) {
	return strings.TrimPrefix(folder, imagePrefix), strings.HasPrefix(folder, imagePrefix+"/")
}

// Mounts returns the entries of the service's `static` section, with the longest prefix first.
func (s Service) Mounts() (mounts []Mount) {
	for prefix, folder := range s.Static {
		m := Mount{Prefix: strings.TrimSuffix(prefix, "/") + "/", Folder: path.Clean(folder)}
		if folder, ok := inImage(folder); ok && s.Image != "" {
			m.InImage = path.Clean(folder)
			m.Folder = fmt.Sprintf(".image-%.8x", sha256.Sum256([]byte(m.InImage)))
		}
		mounts = append(mounts, m)
	}
	slices.SortFunc(mounts, func(a, b Mount) int { return cmp.Or(len(b.Prefix)-len(a.Prefix), strings.Compare(a.Prefix, b.Prefix)) })
	return mounts
}

func (s Service) checkStatic() error {
	if len(s.Static) > maxStatic {
		return fmt.Errorf("static: %d folders; the limit is %d", len(s.Static), maxStatic)
	}
	for _, prefix := range slices.Sorted(maps.Keys(s.Static)) {
		folder, bare := s.Static[prefix], strings.TrimSuffix(prefix, "/")
		_, twice := s.Static[bare]
		ofImage, named := inImage(folder)
		switch {
		case prefix != "/" && (!strings.HasPrefix(bare, "/") || bare == "/" || path.Clean(bare) != bare ||
			len(bare) > 256 || strings.ContainsAny(bare, "\x00*?#")):
			return fmt.Errorf("static: %.80q is not a path prefix; write it like /assets/", prefix)
		case twice && bare != prefix:
			return fmt.Errorf("static: %s and %s are the same path prefix; remove one", bare, prefix)
		case named && (s.Image == "" || !validInImage(ofImage)):
			return fmt.Errorf("static: %.80q is not a folder of the service's image; write it like image:/app/public/assets", folder)
		case folder == "" || !fs.ValidPath(path.Clean(folder)) || len(folder) > 1024 || strings.ContainsAny(folder, "\x00*"):
			return fmt.Errorf("static: %.80q is not a folder of the release; write it like public/assets, or like image:/app/public for a folder in the image",
				folder)
		}
	}
	return nil
}

// checkStaticFiles checks that each static folder exists and can be served. The contents of an archive cannot be
// checked here, because only a host unpacks it.
func (s Service) checkStaticFiles(files []File, settings Settings) error {
	for _, m := range s.Mounts() {
		inside := func(f File) bool { return strings.HasPrefix(f.Name, m.Folder+"/") }
		switch {
		case !settings.Public() && !s.HasProcess() && len(s.Activate) == 0:
			return fmt.Errorf("static: %s sets neither `domains` nor `listen`, so nobody could reach the site", settings.Name)
		case s.Image == "" && s.InVolume(m.Folder):
			return fmt.Errorf("static: %s lies in a volume, which the proxy cannot read; let the service serve those files", m.Folder)
		case m.InImage != "" && s.InVolume(m.InImage):
			return fmt.Errorf("static: %s lies in a volume, which the proxy cannot read; "+
				"let the service serve those files", m.InImage)
		case m.InImage == "" && s.Unpack == "" && m.Folder != "." && !s.WritesTo(m.Folder) && !slices.ContainsFunc(files, inside):
			return fmt.Errorf("static: the release has no folder %s; it has %s", m.Folder, FileNames(files))
		}
	}
	return nil
}

// WritesTo reports whether a folder overlaps one of the service's writable folders.
func (s Service) WritesTo(folder string) bool {
	return slices.ContainsFunc(s.Writable, func(dir string) bool { return overlap(folder, path.Clean(dir)) })
}

// Publishes reports whether a folder of the revision must be readable by a process other than the service. That is
// either the proxy or, for a service without a process, an external web server.
func (s Service) Publishes(folder string) bool {
	return !s.HasProcess() || slices.ContainsFunc(s.Mounts(), func(m Mount) bool { return overlap(m.Folder, path.Clean(folder)) })
}

// CheckHasVisitors returns an error if the environment has no site that maintenance could close.
func (s Settings) CheckHasVisitors() error {
	if s.Public() {
		return nil
	}
	return ErrState.Because("%s sets neither `domains` nor `listen`, so it has no visitors", s.Name).
		Hinted("to stop its processes: forgeyard env stop %s", s.Name)
}
