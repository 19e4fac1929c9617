// This file generates the starter files for an application. They say how to run its container image, and on which hosts.

package recipe

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// These are the names of the two templates that describe an environment.
const (
	serviceTemplate  = "service.yaml"
	settingsTemplate = "environment.yaml"
)

// App describes an image that serves HTTP at some domains.
type App struct {
	Environment string
	Domains     []string
	Labels      []string
	// Image is the path of an image archive, or a reference to an image in a registry.
	Image string
	// Port is 0 if the image exposes its port, or listens on $PORT.
	Port int
	// Health is the URL path of the HTTP health check, or "".
	Health string
	// Database names the environment of the application's database, or is "". The application connects to it under the name "db".
	Database string
	// Volumes have the form NAME=PATH.
	Volumes []string
	// Worker is the shell command of a second process, or "".
	Worker string
	// Static lists static file mappings of the form PREFIX=PATH, where PATH is a folder in the image.
	Static []string
	// Repository is the address of the restic repository for the volumes' backups, or "".
	Repository string
}

// Check returns an error that names the first invalid flag or field.
func (a App) Check() error {
	if err := checkEnvironment("ENV", a.Environment); err != nil {
		return err
	}
	switch {
	case a.SettingsFile() == serviceTemplate:
		return errors.New("the environment cannot be named 'service', because its settings file would collide with service.yaml")
	case len(a.Domains) == 0:
		return errors.New("--domain: the application needs at least one domain")
	case a.Image == "":
		return errors.New("--image is empty")
	case len(a.VolumePaths()) < len(a.Volumes):
		return errors.New("--volume: write NAME=PATH, and give each name once")
	case len(a.StaticPaths()) < len(a.Static):
		return errors.New("--static: write PREFIX=PATH, like /assets/=/app/public/assets, and give each prefix once")
	case a.Repository != "" && len(a.Volumes) == 0:
		return errors.New("--backups: without a --volume the application has nothing to back up")
	}
	if a.Database != "" {
		if err := checkEnvironment("--database", a.Database); err != nil {
			return err
		}
	}
	return checkDescription("app", a, a.Repository)
}

func checkEnvironment(flag, name string) error {
	if model.CheckName(name) != nil {
		return fmt.Errorf("%s: %.140q is not PROJECT/NAME in lower case", flag, name)
	}
	return nil
}

// checkDescription validates an environment's settings file and service file with the parsers that ship uses.
func checkDescription(folder string, r Recipe, repository string) error {
	if repository != "" {
		if err := checkRepository("--backups", repository); err != nil {
			return err
		}
	}
	files, err := render(folder, r)
	if err != nil {
		return err
	}
	content := map[string][]byte{}
	for _, f := range files {
		content[f.Path] = f.Content
	}
	if _, err := servicefile.ReadEnvironment(settingsTemplate, bytes.NewReader(content[settingsTemplate])); err != nil {
		return fmt.Errorf("these flags would generate an invalid %w", err)
	}
	if _, err := servicefile.ReadService(serviceTemplate, bytes.NewReader(content[serviceTemplate]), model.Service.ValidateAlone); err != nil {
		return fmt.Errorf("these flags would generate an invalid %w", err)
	}
	return nil
}

// SettingsFile returns the name of the environment's file, such as production.yaml.
func (a App) SettingsFile() string { return path.Base(a.Environment) + ".yaml" }

// VolumePaths returns the path of each well-formed volume, by its name.
func (a App) VolumePaths() map[string]string { return namedPaths(a.Volumes) }

// StaticPaths parses the PREFIX=FOLDER entries of a.Static into a map. It skips malformed entries.
func (a App) StaticPaths() map[string]string { return namedPaths(a.Static) }

func namedPaths(entries []string) map[string]string {
	paths := map[string]string{}
	for _, entry := range entries {
		if name, folder, ok := strings.Cut(entry, "="); ok {
			paths[name] = folder
		}
	}
	return paths
}

// Files implements Recipe.
func (a App) Files(fs.FS) ([]File, error) {
	files, err := render("app", a)
	for i := range files {
		if files[i].Path == settingsTemplate {
			files[i].Path = a.SettingsFile()
		}
	}
	return files, err
}

// Next implements Recipe.
func (a App) Next(dir string) []Step {
	ship := "forgeyard ship " + a.Environment + " --settings " + a.SettingsFile()
	if dir != "." {
		ship = fmt.Sprintf("forgeyard ship %s --settings %s/%s --service %[2]s/service.yaml", a.Environment, dir, a.SettingsFile())
	}
	purpose := "Read both files, and deploy"
	if a.Port == 0 {
		purpose = "Read both files. If the image neither exposes one port nor listens on $PORT, set its port in service.yaml. Then deploy"
	}
	steps := []Step{{purpose, []string{ship}}}
	if a.Repository != "" {
		steps = append(steps, Step{
			"Start the backups of the volumes; backup.env has RESTIC_PASSWORD and the bucket's keys",
			[]string{"forgeyard env backup " + a.Environment + " --init --secrets backup.env"},
		})
	}
	return steps
}

// bucketAddress matches what follows "s3:". It excludes s3://, which restic does not understand, and anything that needs quotes.
var bucketAddress = regexp.MustCompile(`^\w[\w.:/@%+=-]*$`)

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
