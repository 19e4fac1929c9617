// This file tests the files of the recipe for Patroni. The tests of testkit/suites/hosts run them.

package recipe

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

func shop() Patroni {
	return Patroni{
		Name: "shop", Addresses: []string{"10.0.0.11", "10.0.0.12", "100.64.0.13"}, Labels: []string{"env=production"},
		Repository: "s3:https://s3.example.org/backups/dumps",
	}
}

// write writes a recipe's files into dir, and returns their relative paths, grouped by State.
func write(t *testing.T, dir string, r Recipe) map[State][]string {
	outcomes, err := Write(dir, r)
	require.NoError(t, err)
	paths := map[State][]string{}
	for _, o := range outcomes {
		paths[o.State] = append(paths[o.State], strings.TrimPrefix(o.Path, dir+"/"))
	}
	return paths
}

func read(t *testing.T, dir, name string) []byte {
	content, err := os.ReadFile(filepath.Join(dir, name))
	require.NoError(t, err)
	return content
}

func TestPatroniRecipeRefusesBadInput(t *testing.T) {
	require.NoError(t, shop().Check())
	for want, change := range map[string]func(*Patroni){
		`--name: "" must be`:                  func(p *Patroni) { p.Name = "" },
		`--name: "my-shop" must be`:           func(p *Patroni) { p.Name = "my-shop" },
		"already uses the name postgres":      func(p *Patroni) { p.Name = "postgres" },
		"already uses the name pg_shop":       func(p *Patroni) { p.Name = "pg_shop" },
		"three or five machines":              func(p *Patroni) { p.Addresses = p.Addresses[:2] },
		`"db.example.org" is not an IPv4`:     func(p *Patroni) { p.Addresses[0] = "db.example.org" },
		`"10.0.0.11:5432" is not an IPv4`:     func(p *Patroni) { p.Addresses[0] = "10.0.0.11:5432" },
		`"fd00::1" is not an IPv4`:            func(p *Patroni) { p.Addresses[0] = "fd00::1" },
		"203.0.113.7 is not in a private":     func(p *Patroni) { p.Addresses[0] = "203.0.113.7" },
		"10.0.0.12 is given twice":            func(p *Patroni) { p.Addresses[0] = "10.0.0.12" },
		"at least one label":                  func(p *Patroni) { p.Labels = nil },
		`--label: labels: "a b"`:              func(p *Patroni) { p.Labels = []string{"a b"} },
		"--dumps: give restic's":              func(p *Patroni) { p.Repository = "/var/backups" },
		"address of an S3 bucket":             func(p *Patroni) { p.Repository = "s3://backups/dumps" },
		"such as s3:https://":                 func(p *Patroni) { p.Repository += "\nreboot" },
		"address must not contain credential": func(p *Patroni) { p.Repository = "s3:https://key:secret@s3.example.org/dumps" },
	} {
		p := shop()
		change(&p)
		assert.ErrorContains(t, p.Check(), want)
	}
}

func TestPatroniRecipeWritesValidFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range write(t, dir, shop())[Written] {
		content := read(t, dir, name)
		switch filepath.Base(name) {
		case "service.yaml":
			environment := filepath.Join(filepath.Dir(name), "environment.yaml")
			settings, err := servicefile.ReadEnvironment(environment, bytes.NewReader(read(t, dir, environment)))
			require.NoError(t, err)
			_, err = servicefile.ReadService(name, bytes.NewReader(content), func(s model.Service) error { return s.Validate(nil, settings) })
			assert.NoError(t, err)
		case "install.sh", "setup.sh", "check.sh", "passwords.sh", "check-certificate.sh", "env":
			out, err := exec.Command("bash", "-n", filepath.Join(dir, name)).CombinedOutput()
			assert.NoError(t, err, "%s", out)
		}
	}

	var settings struct {
		Bootstrap struct {
			DCS struct {
				Slots      map[any]any
				PostgreSQL struct{ Parameters map[string]any }
			}
		}
	}
	require.NoError(t, yaml.Unmarshal(read(t, dir, "machine/patroni.yml"), &settings))
	for _, slot := range []string{"10_0_0_11", "10_0_0_12", "100_64_0_13"} {
		assert.Contains(t, settings.Bootstrap.DCS.Slots, slot, "without quotes, YAML reads the name as a number")
	}
	assert.Contains(t, settings.Bootstrap.DCS.PostgreSQL.Parameters, "max_slot_wal_keep_size")

	url, err := exec.Command("bash", "-euc", `cd /; . "$0/env"; echo "$direct"`, dir).Output()
	require.NoError(t, err)
	assert.Regexp(t, `^postgres://shop:\w{26}@10.0.0.11:5440,10.0.0.12:5440,100.64.0.13:5440/shop\?`, string(url))
}

func TestRecipeSecretsAreIgnoredByGit(t *testing.T) {
	dir := t.TempDir()
	written := write(t, dir, shop())[Written]
	git := exec.Command("sh", "-c", "git init -q && git add . && git ls-files")
	git.Dir = dir
	out, err := git.Output()
	require.NoError(t, err)
	tracked := strings.Fields(string(out))
	require.Contains(t, tracked, "proxy/haproxy.cfg")

	secrets := []string{"PRIVATE KEY"}
	for line := range strings.FieldsSeq(string(read(t, dir, "secrets/passwords.env"))) {
		_, password, _ := strings.Cut(line, "=")
		secrets = append(secrets, password)
	}
	for _, name := range tracked {
		for _, secret := range secrets {
			assert.NotContains(t, string(read(t, dir, name)), secret, name)
		}
	}
	for _, name := range append(written, "secrets") {
		info, err := os.Stat(filepath.Join(dir, name))
		require.NoError(t, err)
		assert.Equal(t, strings.HasPrefix(name, "secrets"), info.Mode()&0o077 == 0, name)
	}
}

func TestRepeatingARecipeOverwritesNothing(t *testing.T) {
	dir := t.TempDir()
	all := write(t, dir, shop())[Written]
	require.Equal(t, map[State][]string{Unchanged: all}, write(t, dir, shop()))

	edited, link := filepath.Join(dir, "proxy/haproxy.cfg"), filepath.Join(dir, "install.sh")
	require.NoError(t, os.WriteFile(edited, []byte("ours"), 0o644))
	require.NoError(t, os.Remove(link))
	require.NoError(t, os.Symlink("elsewhere", link))
	require.NoError(t, os.Remove(filepath.Join(dir, "env")))
	again := write(t, dir, shop())
	assert.Equal(t, []string{"env"}, again[Written])
	assert.Equal(t, []string{"install.sh", "proxy/haproxy.cfg"}, again[Kept])
	assert.Equal(t, "ours", string(read(t, dir, "proxy/haproxy.cfg")))
}

func TestRenewedCertificateHasTheSameAuthority(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, shop())
	old := read(t, dir, "secrets/server.pem")
	require.NoError(t, os.Remove(filepath.Join(dir, "secrets/server.pem")))
	require.Equal(t, []string{"secrets/server.pem"}, write(t, dir, shop())[Written])

	renewed, roots := read(t, dir, "secrets/server.pem"), x509.NewCertPool()
	require.NotEqual(t, old, renewed)
	require.True(t, roots.AppendCertsFromPEM(read(t, dir, "proxy/ca.crt")))
	for _, text := range [][]byte{old, renewed} {
		pair, err := tls.X509KeyPair(text, text)
		require.NoError(t, err)
		for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
			_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "100.64.0.13", KeyUsages: []x509.ExtKeyUsage{usage}})
			assert.NoError(t, err)
		}
	}
}

func TestPatroniRecipeFailsInsteadOfRegeneratingLostSecrets(t *testing.T) {
	for name, damage := range map[string]func(secrets string) error{
		"a checkout of Git":   os.RemoveAll,
		"no passwords":        func(secrets string) error { return os.Remove(filepath.Join(secrets, "passwords.env")) },
		"a damaged authority": func(secrets string) error { return os.Truncate(filepath.Join(secrets, "authority.pem"), 100) },
	} {
		dir := t.TempDir()
		write(t, dir, shop())
		require.NoError(t, damage(filepath.Join(dir, "secrets")))
		before, err := fs.Glob(os.DirFS(dir), "secrets/*")
		require.NoError(t, err)

		_, err = Write(dir, shop())
		assert.ErrorIs(t, err, errLostSecrets, name)
		after, err := fs.Glob(os.DirFS(dir), "secrets/*")
		require.NoError(t, err)
		assert.Equal(t, before, after, name)
	}
}

func TestRecipeRefusesAnOutputFolderThatIsAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "patroni")
	require.NoError(t, os.WriteFile(file, nil, 0o644))
	for _, r := range []Recipe{shop(), CopyDatabase{}} {
		_, err := Write(file, r)
		assert.ErrorIs(t, err, errFolder)
	}
}
