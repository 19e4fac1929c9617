// This file tests the recipes for one server. The tests of testkit/suites/hosts run their files.

package recipe

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

const bucket = "s3:https://s3.example.org/backups/shop"

func plainApp() App {
	return App{Environment: "shop/production", Domains: []string{"shop.example.org"}, Labels: []string{"env=production"}, Image: "shop.tar"}
}

func plainPostgres() Postgres {
	return Postgres{Environment: "db/production", Application: "shop/production", Labels: []string{"true"}, Port: 5433}
}

// parse reads a recipe's environment file and its service.yaml, in the same way as `forgeyard ship`.
func parse(t *testing.T, dir, settingsFile string) (model.Settings, model.Service) {
	settings, err := servicefile.ReadEnvironment(settingsFile, bytes.NewReader(read(t, dir, settingsFile)))
	require.NoError(t, err)
	service, err := servicefile.ReadService("service.yaml", bytes.NewReader(read(t, dir, "service.yaml")), func(s model.Service) error {
		return s.Validate([]model.File{{Name: "shop.tar/index.json"}}, settings)
	})
	require.NoError(t, err)
	return settings, service
}

func TestGeneratedAppFilesReflectTheFlags(t *testing.T) {
	full := plainApp()
	full.Port, full.Health, full.Database, full.Repository = 3000, "/up?a=#b", "db/production", bucket
	full.Volumes = []string{"uploads=/www/my uploads", "cache=/cache"}
	for _, a := range []App{plainApp(), full} {
		dir := t.TempDir()
		require.NoError(t, a.Check())
		require.ElementsMatch(t, []string{"service.yaml", "production.yaml"}, write(t, dir, a)[Written])
		settings, service := parse(t, dir, "production.yaml")
		assert.Equal(t, a.Domains, settings.Domains)
		assert.Equal(t, a.Database, settings.Uses["db"])
		assert.Equal(t, a.Repository != "", settings.Backup != nil)
		assert.Equal(t, a.Port, service.Port)
		assert.Equal(t, a.Health, service.Health.HTTP)
		assert.Equal(t, a.VolumePaths()["uploads"], service.Volumes["uploads"])
	}
}

func TestCommentedOutAppExamplesAreValidWhenUncommented(t *testing.T) {
	full := plainApp()
	full.Worker, full.Static = `celery -A "shop" worker`, []string{"/assets/=/app/public/assets"}
	for _, a := range []App{plainApp(), full} {
		dir := t.TempDir()
		require.NoError(t, a.Check())
		write(t, dir, a)
		text := regexp.MustCompile(`(?m)^( *)# ([a-z_]+: )`).ReplaceAll(read(t, dir, "service.yaml"), []byte("$1$2"))
		service, err := servicefile.ReadService("service.yaml", bytes.NewReader(text), model.Service.ValidateAlone)
		require.NoError(t, err)
		assert.Equal(t, "image:/app/public/assets", service.Static["/assets/"])
		assert.NotEmpty(t, service.Proxy.CacheControl)
		assert.NotZero(t, service.Timeout)
		if a.Worker != "" {
			assert.Contains(t, service.Processes["worker"].Run, a.Worker)
			assert.Equal(t, 3000, service.Processes[model.Web].Port)
		}
	}
}

func TestPostgresRecipeWritesValidFilesAndKeepsAnExistingPassword(t *testing.T) {
	for _, repository := range []string{"", bucket} {
		p, dir := plainPostgres(), t.TempDir()
		p.Repository = repository
		require.NoError(t, p.Check())
		files := write(t, dir, p)[Written]
		settings, _ := parse(t, dir, "environment.yaml")
		assert.Equal(t, "private:5433", settings.Listen)
		assert.Equal(t, p.Labels, settings.Hosts)
		assert.Equal(t, repository != "", settings.Backup != nil)
		out, err := exec.Command("bash", "-n", filepath.Join(dir, "install.sh")).CombinedOutput()
		assert.NoError(t, err, "%s", out)
		password := bytes.TrimSpace(read(t, dir, "secrets/password"))
		for _, name := range files {
			assert.Equal(t, name == "secrets/password", bytes.Contains(read(t, dir, name), password), name)
		}
		assert.Equal(t, files, write(t, dir, p)[Unchanged])
	}
}

func TestGeneratedCIJobsAreValidYAMLWithAValidScript(t *testing.T) {
	for system, file := range map[CISystem]string{GitHub: ".github/workflows/ship.yml", GitLab: ".gitlab-ci.yml"} {
		c, dir := plainJob(system), t.TempDir()
		c.Servers, c.Branch, c.Settings = []string{"a.example.org", "fd00::1"}, "1.0", "live.yaml"
		require.NoError(t, c.Check())
		require.Equal(t, []string{file}, write(t, dir, c)[Written])
		var doc yaml.Node
		require.NoError(t, yaml.Unmarshal(read(t, dir, file), &doc))
		last := &doc
		for len(last.Content) > 0 {
			last = last.Content[len(last.Content)-1]
		}
		assert.Equal(t, c.Script()+"\n", last.Value)
		assert.Contains(t, string(read(t, dir, file)), `"https://a.example.org:7480,https://[fd00::1]:7480"`)
		assert.NoError(t, exec.Command("sh", "-nc", last.Value).Run())
	}
}

func TestServerRecipesRefuseBadInput(t *testing.T) {
	app := func(change func(*App)) error { a := plainApp(); change(&a); return a.Check() }
	postgres := func(change func(*Postgres)) error { p := plainPostgres(); change(&p); return p.Check() }
	job := func(change func(*CI)) error { c := plainJob(GitHub); change(&c); return c.Check() }
	for want, err := range map[string]error{
		"is not PROJECT/NAME":       app(func(a *App) { a.Environment = "shop" }),
		"collide with service.yaml": app(func(a *App) { a.Environment = "shop/service" }),
		"--domain":                  app(func(a *App) { a.Domains = nil }),
		"leave out the scheme":      app(func(a *App) { a.Domains = []string{"https://shop.example.org"} }),
		"write NAME=PATH":           app(func(a *App) { a.Volumes = []string{"uploads:/www"} }),
		"volumes.uploads":           app(func(a *App) { a.Volumes = []string{"uploads=www"} }),
		"nothing to back up":        app(func(a *App) { a.Repository = bucket }),
		"port":                      app(func(a *App) { a.Port = 70000 }),
		"--database":                app(func(a *App) { a.Database = "postgres://db" }),
		`--app: "" is not`:          postgres(func(p *Postgres) { p.Application = "" }),
		"environment of its own":    postgres(func(p *Postgres) { p.Application = p.Environment }),
		"--backups: give":           postgres(func(p *Postgres) { p.Repository = "s3://backups" }),
		"listen":                    postgres(func(p *Postgres) { p.Port = 0 }),
		"or --server with":          job(func(c *CI) { c.Servers = nil }),
		"without a scheme":          job(func(c *CI) { c.Servers = []string{"https://a.example.org"} }),
		"the name of one branch":    job(func(c *CI) { c.Branch = "" }),
		"is not a relative path ":   job(func(c *CI) { c.Settings = "a b" }),
		"nor arm64 (aarch64)":       job(func(c *CI) { c.Architecture = "aarch64" }),
	} {
		assert.ErrorContains(t, err, want)
	}
}
