// This file defines a database elsewhere: an environment that runs no server, and backs up and restores one database
// of a PostgreSQL that it reaches through a secret URL.

package model

import (
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/access"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// External says how an environment reaches a database elsewhere. Its service.yaml is that of a PostgreSQL server, so
// that a drill or a copy can run one.
type External struct {
	// URLSecret names the secret that holds the database's URL.
	URLSecret string `json:"url_secret"`
	// Authority holds the certificates, in PEM, that the server's certificate is checked against.
	Authority string `json:"authority,omitempty"`
	// Disk is a folder on the server's disk, if the hosts are the server's machines. A restore then does not fill it.
	Disk string `json:"disk,omitempty"`
}

// RestoreTask carries out the steps of a restore of a database elsewhere. Only that restore can start it.
const RestoreTask = "@restore"

// ErrExternal means that a request does not apply to a database elsewhere, or would make one of a server or vice versa.
var ErrExternal = &access.Fault{
	Status: http.StatusConflict, Code: "FY-SVC-075", Message: "the request does not fit an external database",
}

// serverSecret is the secret of a PostgreSQL server that an environment without a server does not need.
const serverSecret = "POSTGRES_PASSWORD"

// secrets returns the secrets that an external environment needs, given those of its service.
func (x External) secrets(ofService []string) []string {
	others := slices.DeleteFunc(slices.Clone(ofService), func(name string) bool {
		return name == serverSecret || name == x.URLSecret
	})
	return append(others, x.URLSecret)
}

func (s Settings) checkExternal() error {
	x := s.External
	if x == nil {
		return nil
	}
	_, isPlain := s.Env[x.URLSecret]
	switch {
	case !runs.ValidSecretName(x.URLSecret): // The error does not quote it, because it may be the URL itself.
		return errors.New("external.url_secret: give only the name of a secret, such as DATABASE_URL")
	case isPlain:
		return fmt.Errorf("external.url_secret: %s is also set under env, where everybody can read it", x.URLSecret)
	case x.Authority != "" && !isCertificates(x.Authority):
		return errors.New("external.authority: give the text of the certificates in PEM, and no key or file name")
	case x.Disk != "" && !path.IsAbs(x.Disk):
		return fmt.Errorf("external.disk: %.80q is not an absolute path, like /var/lib/postgresql", x.Disk)
	case s.Public():
		return errors.New("external: an external database takes no connections here; remove listen and domains")
	case s.Home != nil || s.CopyOf != "":
		return errors.New("external: an external database has no data on the hosts; remove home and copy_of")
	}
	return nil
}

func isCertificates(text string) bool {
	const maxBytes = 256 << 10
	found := false
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			return false
		}
		found = true
	}
	return found && len(text) <= maxBytes
}

// checkExternalFits returns an error unless the service can dump and load a database elsewhere.
func (s Service) checkExternalFits(settings Settings) error {
	if s.Image == "" || s.Backup.Kind != BackupPostgres || len(s.Processes) > 0 {
		return fmt.Errorf("backup: %s is an external database, so its service needs an image of PostgreSQL, "+
			"backup: postgres, and no processes", settings.Name)
	}
	return nil
}

// RoomToLoad estimates the bytes that a server needs for the largest of some dumps, with its indexes.
// For a dump whose database was not measured, it assumes twice the size of the dump.
func RoomToLoad(dumps ...Snapshot) (bytes int64) {
	for _, s := range dumps {
		bytes = max(bytes, cmp.Or(s.DatabaseBytes, 2*s.Bytes))
	}
	return bytes
}
