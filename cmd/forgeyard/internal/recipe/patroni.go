// This file reads a folder that installed Patroni with scripts of its own, for forgeyard fleet adopt.

package recipe

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

var errLostSecrets = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-RECIPE-002", Message: "the recipe's secrets are missing or damaged",
	Hint: "restore the folder secrets from your password manager",
}

var (
	// patroniInScript matches the command that install.sh quotes, in a folder of recipe patroni of 0.12.0 or older.
	patroniInScript = regexp.MustCompile(
		`recipe patroni --name ([a-z][a-z0-9_]{0,39}) --address (\S+) --label (\S+) --dumps (\S+)`)
	// passwordLine matches what the folder's own scripts accept.
	passwordLine = regexp.MustCompile(`(?m)^(\w+)_PASSWORD=([A-Za-z0-9._~-]+)\r?$`)
)

// PatroniFolder describes the cluster that a folder has installed.
type PatroniFolder struct {
	// Name is the name of the PostgreSQL cluster, and also of the application's database and role.
	Name      string
	Addresses []netip.Addr
	// Labels select the hosts that run the application.
	Labels []string
	// Repository is the address of the restic repository that stores the database's dumps.
	Repository string
	Secrets    setup.PatroniSecrets
}

// ReadPatroniFolder reads the folder dir, with its secrets.
func ReadPatroniFolder(dir string) (p PatroniFolder, err error) {
	refuse := func(cause error) error {
		return errFolder.Wrap(cause, "%s is not a folder that has installed Patroni", dir).
			Hinted("name the folder with install.sh, machine and proxy; nothing was changed")
	}
	text, err := textfile.Read(filepath.Join(dir, "install.sh"))
	if err != nil {
		return p, refuse(err)
	}
	match := patroniInScript.FindStringSubmatch(string(userinput.Text(text)))
	if match == nil {
		return p, refuse(errors.New("install.sh does not quote the command that wrote it"))
	}
	p = PatroniFolder{Name: match[1], Labels: strings.Split(match[3], ","), Repository: match[4]}
	for text := range strings.SplitSeq(match[2], ",") {
		address, err := netip.ParseAddr(text)
		if err != nil {
			return p, refuse(err)
		}
		p.Addresses = append(p.Addresses, address)
	}
	if err := checkRepository("--dumps", p.Repository); err != nil {
		return p, refuse(err)
	}
	p.Secrets, err = readPatroniSecrets(dir, p.Name)
	return p, err
}

func readPatroniSecrets(dir, role string) (s setup.PatroniSecrets, err error) {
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
		Logins: map[string]string{role: passwords["APPLICATION"]},
	}
	for _, name := range []string{"SUPERUSER", "REPLICATION", "API", "APPLICATION"} {
		if err == nil && passwords[name] == "" {
			err = fmt.Errorf("passwords.env has no valid %s_PASSWORD", name)
		}
	}
	if err != nil {
		return s, errLostSecrets.Wrap(err, "%s/%s is incomplete", dir, secretsDir)
	}
	return s, nil
}

// Files implements Recipe. They describe the application's database as a database elsewhere.
func (p PatroniFolder) Files(fs.FS) ([]File, error) { return render("patroni-database", p) }

// Next implements Recipe. The adoption applies the files itself.
func (PatroniFolder) Next(string) []Step { return nil }

// ApplicationURL returns the URL of the application's database, through the folder's own HAProxy.
func (p PatroniFolder) ApplicationURL() string {
	return fmt.Sprintf("postgres://%s:%s@db:5432/%[1]s", p.Name, p.Secrets.Logins[p.Name])
}
