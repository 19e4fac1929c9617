// This file keeps the passwords and the certificates of a fleet's Patroni, and builds its URLs.

package setup

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pgcert"
	services "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

const (
	// PatroniPort is the port of PostgreSQL on each member's private address.
	PatroniPort = 5440
	// ProxyPort is the port of HAProxy, which follows the primary, on each host's local address.
	ProxyPort = 5441
)

// PatroniSecrets holds the passwords and keys of a Patroni cluster. Its JSON is stored.
type PatroniSecrets struct {
	Superuser   string `json:"superuser"`
	Replication string `json:"replication"`
	API         string `json:"api"`
	Authority   string `json:"authority"` // Authority is the CA's certificate and key, in PEM.
	Server      string `json:"server"`    // Server is the certificate and key that the members share, in PEM.
	// Logins maps the roles of applications to their passwords, so that a recovery can create them again.
	Logins map[string]string `json:"logins,omitempty"`
}

func (p Patroni) secretsFile() string {
	return filepath.Join(p.dir, "postgres", "patroni-secrets.json")
}

// Secrets reads the cluster's passwords and keys.
func (p Patroni) Secrets() (s PatroniSecrets, err error) {
	if p.err != nil {
		return s, p.err
	}
	text, err := textfile.Read(p.secretsFile())
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err == nil && (s.Superuser == "" || s.Replication == "" || s.API == "") {
		err = errors.New("a password is missing")
	}
	if err != nil {
		return s, errFolder.Wrap(err, "%s cannot be read", p.secretsFile()).
			Hinted("take it from a new copy: forgeyard fleet restore RECOVERY-FILE --folder-only --dir NEW")
	}
	return s, nil
}

// SaveSecrets replaces the cluster's passwords and keys.
func (p Patroni) SaveSecrets(s PatroniSecrets) error {
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	return replace(p.secretsFile(), text, 0o600)
}

// completeSecrets generates the secrets of a new cluster, and a certificate unless the present one suits.
// It never replaces lost passwords, because new ones would differ from those on the machines.
func (p Patroni) completeSecrets() error {
	if !exists(p.File()) && !exists(p.secretsFile()) {
		authority, err := pgcert.NewAuthority(p.Name, time.Now())
		if err != nil {
			return err
		}
		s := PatroniSecrets{Superuser: rand.Text(), Replication: rand.Text(), API: rand.Text()}
		s.Authority = string(authority)
		if err := p.SaveSecrets(s); err != nil {
			return err
		}
	}
	if due, err := p.CertificateIsDue(); err != nil || !due {
		return err
	}
	return p.RenewCertificate()
}

// CertificateIsDue reports whether the certificate is past half of its life, or lacks a member's address.
func (p Patroni) CertificateIsDue() (bool, error) {
	s, err := p.Secrets()
	return !pgcert.Suits([]byte(s.Server), p.Addresses(), time.Now()), err
}

// RenewCertificate issues a new certificate for the members.
func (p Patroni) RenewCertificate() error {
	s, err := p.Secrets()
	if err != nil {
		return err
	}
	authority, err := pgcert.ParseAuthority([]byte(s.Authority))
	if err != nil {
		return errFolder.Wrap(err, "the authority in %s is damaged", p.secretsFile())
	}
	issued, err := authority.Issue(p.Name, p.Addresses(), time.Now())
	if err != nil {
		return err
	}
	s.Server = string(issued)
	return p.SaveSecrets(s)
}

// AuthorityCertificate returns the certificate of the cluster's CA, in PEM.
func (p Patroni) AuthorityCertificate() ([]byte, error) {
	s, err := p.Secrets()
	if err != nil {
		return nil, err
	}
	authority, err := pgcert.ParseAuthority([]byte(s.Authority))
	if err != nil {
		return nil, errFolder.Wrap(err, "the authority in %s is damaged", p.secretsFile())
	}
	return authority.CertificatePEM(), nil
}

// Login returns the password of an application's role, whose database has the same name. It generates and saves the
// password at the first call, after which the folder needs a backup.
func (p Patroni) Login(name string) (password string, err error) {
	s, err := p.Secrets()
	if err != nil || s.Logins[name] != "" {
		return s.Logins[name], err
	}
	if s.Logins == nil {
		s.Logins = map[string]string{}
	}
	s.Logins[name] = rand.Text()
	return s.Logins[name], p.SaveSecrets(s)
}

// AdminURL returns the superuser's URL, which names all members. It is for programs on the machines themselves.
// A firewall may keep containers from it, so they use ApplicationURL.
func (p Patroni) AdminURL() (string, error) {
	s, err := p.Secrets()
	admin := url.URL{
		Scheme: "postgres", User: url.UserPassword("postgres", s.Superuser), Host: p.servers(), Path: "/postgres",
		RawQuery: "sslmode=require&target_session_attrs=read-write&connect_timeout=5",
	}
	return admin.String(), err
}

func (p Patroni) servers() string {
	port := fmt.Sprint(":", PatroniPort)
	return strings.Join(p.Addresses(), port+",") + port
}

// ApplicationURL returns the URL at which the processes of every host reach an application's database.
func (Patroni) ApplicationURL(name, password string) string {
	u := url.URL{
		Scheme: "postgres", User: url.UserPassword(name, password),
		Host: fmt.Sprint(services.LocalAddress, ":", ProxyPort), Path: "/" + name,
	}
	return u.String()
}

// PointDaemons makes the URLs of the daemons name the present members.
func (p Patroni) PointDaemons() error {
	for _, file := range []string{ownerFile(p.dir), appFile(p.dir)} {
		dsn, err := readDSN(file)
		if err != nil {
			return err
		}
		u, err := url.Parse(dsn)
		if err != nil {
			return errFolder.Because("%s has no URL", file)
		}
		if !strings.HasSuffix(u.Host, fmt.Sprint(":", PatroniPort)) { // The fleet's own database is elsewhere.
			continue
		}
		u.Host = p.servers()
		if err := replace(file, []byte(u.String()+"\n"), 0o600); err != nil {
			return err
		}
	}
	return nil
}
