// This file reads what a Patroni folder has installed, for forgeyard fleet adopt.

package recipe

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// passwordLine matches what the folder's own scripts accept.
var passwordLine = regexp.MustCompile(`(?m)^(\w+)_PASSWORD=([A-Za-z0-9._~-]+)\r?$`)

// Installed returns the addresses and the secrets of the cluster that the folder dir has installed.
func (p Patroni) Installed(dir string) (addresses []netip.Addr, s setup.PatroniSecrets, err error) {
	if err := p.Check(); err != nil {
		return nil, s, errFolder.Because("the command that %s/install.sh quotes is invalid: %v", dir, err)
	}
	for _, text := range p.Addresses {
		addresses = append(addresses, netip.MustParseAddr(text)) // Check has parsed it.
	}
	read := func(name string) string {
		text, unread := textfile.Read(filepath.Join(dir, secretsDir, name))
		err = errors.Join(err, unread)
		return string(userinput.Text(text))
	}
	passwords := map[string]string{}
	for _, line := range passwordLine.FindAllStringSubmatch(read("passwords.env"), -1) {
		passwords[line[1]] = line[2]
	}
	s = setup.PatroniSecrets{
		Superuser: passwords["SUPERUSER"], Replication: passwords["REPLICATION"], API: passwords["API"],
		Authority: read("authority.pem"), Server: read("server.pem"),
		Logins: map[string]string{p.Name: passwords["APPLICATION"]},
	}
	for _, name := range []string{"SUPERUSER", "REPLICATION", "API", "APPLICATION"} {
		if err == nil && passwords[name] == "" {
			err = fmt.Errorf("passwords.env has no valid %s_PASSWORD", name)
		}
	}
	if err != nil {
		return nil, s, errLostSecrets.Wrap(err, "%s/%s is incomplete", dir, secretsDir).
			Hinted("restore it from your password manager")
	}
	return addresses, s, nil
}

// WithoutSecrets returns the recipe that writes no password or key.
func (p Patroni) WithoutSecrets() Patroni {
	p.withoutSecrets = true
	return p
}

// ApplicationURL returns the URL of the application's database, through the folder's own HAProxy.
func (p Patroni) ApplicationURL(password string) string {
	return fmt.Sprintf("postgres://%s:%s@db:5432/%[1]s", p.Name, password)
}
