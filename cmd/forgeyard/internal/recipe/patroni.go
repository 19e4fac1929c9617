// This file is the recipe for PostgreSQL with failover: Patroni and etcd on each machine, HAProxy on each host, and hourly dumps.

package recipe

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pgcert"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

var errLostSecrets = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-RECIPE-002", Message: "the recipe's secrets are missing or damaged",
	Hint: "restore the folder secrets from your password manager; for a new installation, choose another folder with --dir",
}

// databaseName matches the names that need no quotes in SQL, YAML, a URL or a shell.
var databaseName = regexp.MustCompile(`^[a-z][a-z0-9_]{0,39}$`)

// bucketAddress matches what follows "s3:". It excludes s3://, which restic does not understand, and anything that needs quotes.
var bucketAddress = regexp.MustCompile(`^\w[\w.:/@%+=-]*$`)

// reservedNames lists the names that cannot be used: existing roles and databases, and keywords of SQL or pg_hba.conf.
var reservedNames = []string{
	"postgres", "replicator", "replication", "template0", "template1", "forgeyard", "forgeyard_owner", "forgeyard_app", "public", "none", "all",
}

const authorityCertificatePath = "proxy/ca.crt"

// Patroni describes a cluster of PostgreSQL servers.
type Patroni struct {
	// Name is the name of the PostgreSQL cluster, and also of the application's database and role.
	Name string
	// Addresses are the private IPv4 addresses of the machines.
	Addresses []string
	// Labels select the hosts that run the application. HAProxy and the dumps run on the same hosts.
	Labels []string
	// Repository is the address of the restic repository that stores the database dumps.
	Repository string

	// withoutSecrets is set for the update of a folder that has no secrets, such as a checkout of Git.
	withoutSecrets bool
	// withoutClientCheck is true for a folder of 0.11.0 or older. An update leaves its patroni.yml as it is, because
	// Patroni reads that section only when it creates the cluster.
	withoutClientCheck bool
}

// ChecksClients reports whether patroni.yml sets client_connection_check_interval.
func (p Patroni) ChecksClients() bool { return !p.withoutClientCheck }

// Check returns an error that names the flag of the first invalid field.
func (p Patroni) Check() error {
	if !databaseName.MatchString(p.Name) {
		return fmt.Errorf("--name: %.60q must be a lower-case letter followed by up to 39 letters, digits and underscores", p.Name)
	}
	if slices.Contains(reservedNames, p.Name) || strings.HasPrefix(p.Name, "pg_") {
		return fmt.Errorf("--name: PostgreSQL, Patroni or Forgeyard already uses the name %s", p.Name)
	}
	if n := len(p.Addresses); n != 3 && n != 5 {
		return fmt.Errorf("--address: etcd needs three or five machines to survive the loss of one, but %d were given", n)
	}
	vpnRange := netip.MustParsePrefix("100.64.0.0/10")
	for i, text := range p.Addresses {
		switch address, err := netip.ParseAddr(text); {
		case err != nil || !address.Is4():
			return fmt.Errorf("--address: %.60q is not an IPv4 address without a port", text)
		case !address.IsPrivate() && !vpnRange.Contains(address):
			return fmt.Errorf("--address: %s is not in a private network, which is required because Patroni's API is not encrypted", text)
		case slices.Contains(p.Addresses[:i], text):
			return fmt.Errorf("--address: %s is given twice", text)
		}
	}
	if len(p.Labels) == 0 {
		return errors.New("--label: the hosts of the application need at least one label")
	}
	if err := runs.ValidateLabels(p.Labels); err != nil {
		return fmt.Errorf("--label: %w", err)
	}
	return checkRepository("--dumps", p.Repository)
}

// Servers returns p.Addresses as a comma-separated list, with the prefix and the suffix added to each address.
func (p Patroni) Servers(prefix, suffix string) string {
	return prefix + strings.Join(p.Addresses, suffix+","+prefix) + suffix
}

// Files implements Recipe. If only a server certificate is missing from the existing files, it issues
// a new one. Users therefore renew a certificate by deleting its file.
func (p Patroni) Files(existing fs.FS) ([]File, error) {
	if p.withoutSecrets {
		return render("patroni", p)
	}
	// The CA certificate is written last, so its presence shows that the recipe has already completed once.
	// Secrets must then not be generated again, because they would differ from those on the machines.
	_, err := fs.Stat(existing, authorityCertificatePath)
	firstRun := err != nil
	once := func(name string, generate func() ([]byte, error)) (File, error) {
		return secret(existing, name, func() ([]byte, error) {
			if !firstRun {
				return nil, errLostSecrets.Because("the folder has the files of an earlier run of this command, but lacks the secret %s/%s", secretsDir, name)
			}
			return generate()
		})
	}
	passwords, err := once("passwords.env", generatePasswords)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	authorityFile, err := once("authority.pem", func() ([]byte, error) { return pgcert.NewAuthority(p.Name, now) })
	if err != nil {
		return nil, err
	}
	ca, err := pgcert.ParseAuthority(authorityFile.Content)
	if err != nil {
		return nil, errLostSecrets.Wrap(err, "%s is damaged", authorityFile.Path)
	}
	server, err := secret(existing, "server.pem", func() ([]byte, error) { return ca.Issue(p.Name, p.Addresses, now) })
	if err != nil {
		return nil, err
	}
	rendered, err := render("patroni", p)
	public := File{Path: authorityCertificatePath, Content: ca.CertificatePEM()}
	return append([]File{ignoreSecrets(), passwords, authorityFile, server, public}, rendered...), err
}

func generatePasswords() (text []byte, _ error) {
	for _, name := range []string{"SUPERUSER", "REPLICATION", "API", "APPLICATION"} {
		text = fmt.Appendf(text, "%s_PASSWORD=%s\n", name, rand.Text())
	}
	return text, nil
}

// Next implements Recipe.
func (p Patroni) Next(dir string) []Step {
	return []Step{
		{"Put " + dir + "/secrets into your password manager. Then install the machines, and create the application's database", []string{
			dir + "/install.sh new",
			". " + dir + "/env",
			fmt.Sprintf(`psql "$admin" <<<"CREATE ROLE \"%s\" LOGIN PASSWORD '$password'; CREATE DATABASE \"%[1]s\" OWNER \"%[1]s\""`, p.Name),
		}},
		{"Once the fleet has its hosts and none of them uses the port 5432, start HAProxy", []string{
			"forgeyard env set " + dir + "/proxy/environment.yaml",
			"forgeyard ship patroni/production --service " + dir + "/proxy/service.yaml --file " + dir + "/proxy",
		}},
		{"Add uses: {db: patroni/production} to the application's environment, and give it its URL", []string{
			fmt.Sprintf(`forgeyard secret set DATABASE_URL --env ENV <<<"postgres://%s:$password@db:5432/%[1]s"`, p.Name),
		}},
		patroniBackups(dir),
	}
}

func patroniBackups(dir string) Step {
	return Step{
		"Give Patroni to the fleet, and start the backups, drills and undo of the application's database; " +
			"backup.env has RESTIC_PASSWORD and the bucket's keys",
		[]string{"forgeyard fleet adopt " + dir + " backup.env"},
	}
}

// checkRepository refuses a backup repository that is a local path on one host, or whose address would put a password into Git.
func checkRepository(flag, repository string) error {
	kind, rest, _ := strings.Cut(repository, ":")
	switch {
	case kind != "s3" || !bucketAddress.MatchString(rest):
		return errors.New(flag + ": give restic's address of an S3 bucket, such as s3:https://s3.example.org/backups/dumps")
	case strings.Contains(rest, "@"):
		return errors.New(flag + ": the address must not contain credentials, because it is written into a file for Git")
	}
	return nil
}
