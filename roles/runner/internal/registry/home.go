// This file configures a job's container tools to use its registry session.

package registry

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
)

const (
	// Podman, Buildah, Skopeo and ko read Docker's file too.
	credentialsFile = ".docker/config.json"
	// plainHTTPFile allows plain HTTP to the registry. Docker needs no such setting for a loopback address.
	plainHTTPFile = ".config/containers/registries.conf.d/forgeyard.conf"
)

// Configure writes the session's credential into a job's HOME, and marks the registry as plain HTTP.
func (s *Session) Configure(home string) error {
	root, err := os.OpenRoot(home) // Use os.Root, because a restored cache may have put symlinks into HOME.
	if err != nil {
		return err
	}
	defer root.Close()
	if err := errors.Join(root.MkdirAll(path.Dir(credentialsFile), 0o700), root.MkdirAll(path.Dir(plainHTTPFile), 0o700)); err != nil {
		return err
	}
	earlier, err := root.ReadFile(credentialsFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(
		root.WriteFile(credentialsFile, s.withCredential(earlier), 0o600),
		root.WriteFile(plainHTTPFile, fmt.Appendf(nil, "[[registry]]\nlocation = %q\ninsecure = true\n", s.Address), 0o600))
}

// withCredential adds the session's registry login to `earlier`, the contents of a Docker configuration file
// that may come from a job's cache. It keeps the file's other settings and logins, unless they cannot be parsed.
func (s *Session) withCredential(earlier []byte) []byte {
	var settings, logins map[string]json.RawMessage
	if json.Unmarshal(earlier, &settings) != nil || settings == nil {
		settings = map[string]json.RawMessage{}
	}
	if json.Unmarshal(settings["auths"], &logins) != nil || logins == nil {
		logins = map[string]json.RawMessage{}
	}
	logins[s.Address] = fmt.Appendf(nil, `{"auth": %q}`, base64.StdEncoding.EncodeToString([]byte(User+":"+s.Password)))
	settings["auths"], _ = json.Marshal(logins) // The error is ignored, because values that were decoded from JSON can always be encoded again.
	text, _ := json.Marshal(settings)
	return text
}
