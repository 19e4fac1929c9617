// This file is the recipe for a private staging copy of an application: its files, and what it tells the user.

package recipe

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// Staging describes the staging copies of an application and of the environments that it uses.
type Staging struct {
	// Copies lists the staging environments in dependency order, so the application's environment is last.
	Copies []*environmentCopy
	// Shared names the secrets whose values are copied from the original application.
	Shared []string
	// notCopied lists the application's used environments that get no staging copy, because they have no volumes.
	notCopied []string
}

// Application returns the staging copy of the application itself.
func (s Staging) Application() *environmentCopy { return s.Copies[len(s.Copies)-1] }

// OriginalDomain returns the first domain of the original application, or "".
func (s Staging) OriginalDomain() string {
	if domains := s.Application().Original.Domains; len(domains) > 0 {
		return domains[0]
	}
	return ""
}

// copyName is the name of a staging environment, from which the names of its files follow.
type copyName string

func (n copyName) base() string { return strings.Replace(string(n), "/", "-", 1) }

// File returns the name of the copy's settings file.
func (n copyName) File() string { return n.base() + ".yaml" }

// PasswordFile returns the path of the file with the generated password, which protects a data server or the application's site.
func (n copyName) PasswordFile() string { return path.Join(secretsDir, n.base()+".password") }

func (n copyName) secretsFile() string { return path.Join(secretsDir, n.base()+".env") }

// HasPassword reports whether the recipe generates a password for this staging copy.
func (c *environmentCopy) HasPassword() bool { return c.IsApplication || c.Kind.secret != "" }

// settingsFile renders the staging copy's settings file, and validates it with the parser that `env set` uses.
func (c *environmentCopy) settingsFile() (File, error) {
	files, err := render("staging-copy", c)
	if err != nil {
		return File{}, err
	}
	if _, err := servicefile.ReadEnvironment(c.File(), bytes.NewReader(files[0].Content)); err != nil {
		return File{}, fmt.Errorf("these flags would generate an invalid %w", err)
	}
	return File{Path: c.File(), Content: files[0].Content}, nil
}

// missingSecrets returns the secrets of the staging copy that need a value from the user.
func (s Staging) missingSecrets(c *environmentCopy) []string {
	return slices.DeleteFunc(slices.Clone(c.secrets), func(name string) bool {
		return slices.Contains(c.urls, name) || name == c.Kind.secret || c.IsApplication && slices.Contains(s.Shared, name)
	})
}

var environmentName = regexp.MustCompile(`[\w-][\w.-]*/[\w.-]*[\w-]`)

// Files implements Recipe.
func (s Staging) Files(existing fs.FS) ([]File, error) {
	// The scripts act on every copy in their folder, so two applications must not share one.
	name := s.Application().Name
	if script, err := fs.ReadFile(existing, "refill.sh"); err == nil && !slices.Contains(environmentName.FindAllString(string(script), -1), name) {
		return nil, errFiles.Because("the folder has a refill.sh that is not for %s; nothing was written", name).Hinted("name a folder of its own with --dir")
	}
	files := []File{ignoreSecrets()}
	for _, c := range s.Copies {
		own, err := s.filesOf(c, existing)
		if err != nil {
			return nil, err
		}
		files = append(files, own...)
	}
	scripts, err := render("staging", s)
	return append(files, scripts...), err
}

func (s Staging) filesOf(c *environmentCopy, existing fs.FS) ([]File, error) {
	settings, err := c.settingsFile()
	files := []File{settings}
	addSecret := func(name string, generate func() ([]byte, error)) {
		if err == nil {
			var f File
			f, err = secret(existing, path.Base(name), generate)
			files = append(files, f)
		}
	}
	if c.HasPassword() {
		addSecret(c.PasswordFile(), newPassword)
	}
	if missing := s.missingSecrets(c); c.IsApplication || len(missing) > 0 {
		addSecret(c.secretsFile(), func() ([]byte, error) {
			text := "# refill.sh stores these secrets for " + c.Name + ". Write each as NAME=value, and use test keys for mail and payments.\n"
			for _, name := range missing {
				text += "# " + name + "=\n"
			}
			return []byte(text), nil
		})
	}
	return files, err
}

// Next implements Recipe.
func (s Staging) Next(dir string) (steps []Step) {
	tell := func(names []string, format string) {
		if len(names) > 0 {
			steps = append(steps, Step{Purpose: strings.Replace(format, "NAMES", strings.Join(names, ", "), 1), Commands: []string{}})
		}
	}
	tell(s.notCopied, "The copy does not use NAMES. An environment without volumes is not copied, "+
		"because it may be a proxy to production's data. "+
		"To get a copy of such a database, also list its environment of an external database under uses")
	tell(s.Application().Original.RouteTargets(), "The copy has no routes to NAMES, because a copy must not reach "+
		"production. Give each of them an environment with copy_of, and list those under routes in the copy's file")
	for _, c := range s.Copies {
		file := dir + "/" + c.File()
		if c.Kind.secret == "" {
			tell(slices.Sorted(maps.Keys(c.Env)), "Check the variables that "+file+" has from "+c.Original.Name+": NAMES")
		}
		tell(c.Withheld, "These variables may be addresses or credentials of "+c.Original.Name+", so "+file+" lacks their values: NAMES")
		tell(s.missingSecrets(c), c.Name+" gets no secret of "+c.Original.Name+". Write its own values into "+dir+"/"+c.secretsFile()+" for: NAMES")
	}
	return append(steps,
		Step{
			"Start the copy with the newest backups, or refill it. The site's password is in " + dir + "/" + s.Application().PasswordFile(),
			[]string{dir + "/refill.sh"},
		},
		Step{"Remove it when you no longer need it", []string{dir + "/remove.sh"}},
	)
}
