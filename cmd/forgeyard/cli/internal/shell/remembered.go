// This file remembers a fleet's folder for the user, so that a new shell needs no variables.

package shell

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/fleetchoice"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// configPath returns the path of a file in the user's configuration, or "" without a home directory.
func (a *App) configPath(name string) string {
	dir := a.IO.Getenv("XDG_CONFIG_HOME")
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(a.IO.Getenv("HOME"), ".config")
	}
	if !filepath.IsAbs(dir) {
		return ""
	}
	return filepath.Join(dir, "forgeyard", name)
}

// RememberFleet makes the folder at an absolute path the default of this user's commands. It returns the file that records it.
func (a *App) RememberFleet(dir string) (string, error) {
	file := a.configPath("fleet")
	if file == "" {
		return "", errors.New("HOME is not set")
	}
	return file, replacePrivate(file, dir+"\n")
}

// ForgetFleet undoes RememberFleet, if dir is the remembered folder.
func (a *App) ForgetFleet(dir string) error {
	if a.RememberedFleet() != dir {
		return nil
	}
	if err := os.Remove(a.configPath("fleet")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the saved path of the fleet folder: %w", err)
	}
	return nil
}

// RememberedFleet returns the fleet folder that the CLI has saved, or "" if it has saved none.
func (a *App) RememberedFleet() string {
	if text := a.remembered(); !isAddress(text) {
		return text
	}
	return ""
}

// remembered returns the fleet that is saved in the user's configuration directory. The result is
// either a fleet folder's path or a line written by RememberConnection.
func (a *App) remembered() string {
	text, _ := textfile.Read(a.configPath("fleet")) // The error is ignored, because most users have no such file.
	return strings.TrimSpace(string(userinput.Text(text)))
}

var endpointsLine = regexp.MustCompile(`(?m)^export FORGEYARD_ENDPOINTS='([^']+)'`)

// endpointsOf returns the API endpoints from the `env` file in a fleet's folder, which the fleet commands keep up to date.
func endpointsOf(dir string) ([]string, error) {
	file := filepath.Join(dir, "env")
	text, err := textfile.Read(file)
	if err != nil {
		return nil, err
	}
	line := endpointsLine.FindSubmatch(text)
	if line == nil {
		return nil, fmt.Errorf("%s names no endpoints", file)
	}
	return strings.Split(string(line[1]), ","), nil
}

// credentialsToUse returns the credentials from the flags. If the command goes to the user's saved default fleet, that
// fleet's credentials fill in any that are missing. Its certificate is never sent to an explicitly given endpoint.
func (a *App) credentialsToUse() (credentials, error) {
	c, called := a.Shown, a.calledFleet()
	if called.Source != fleetchoice.Remembered {
		return c, nil
	}
	if called.ByName { // The user's saved fleet is an address rather than a folder, so use the credentials that were saved for that address.
		if c.ca+a.IO.Getenv("FORGEYARD_CA") == "" {
			c.ca = a.storedAuthority(called.Endpoints[0])
		}
		return c, nil
	}
	if _, err := endpointsOf(called.Dir); err != nil {
		return c, Usagef(Readable(err, "write the folder's present path into "+a.configPath("fleet")+", or delete that file"),
			"the remembered fleet's folder cannot be read: %v", err)
	}
	admin, variable := filepath.Join(called.Dir, "admin"), a.IO.Getenv
	if c.ca+variable("FORGEYARD_CA") == "" {
		c.ca = filepath.Join(admin, "ca.crt")
	}
	hasToken := c.TokenFile+variable("FORGEYARD_TOKEN_FILE")+variable("FORGEYARD_TOKEN") != ""
	hasCertificate := c.cert+c.certKey+variable("FORGEYARD_CERT")+variable("FORGEYARD_CERT_KEY") != ""
	if !hasToken && !hasCertificate {
		c.cert, c.certKey = filepath.Join(admin, "admin.crt"), filepath.Join(admin, "admin.key")
	}
	return c, nil
}
