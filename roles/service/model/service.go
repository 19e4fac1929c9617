// The rules and defaults of service.yaml.

package model

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// The defaults of a service.
const (
	DefaultWithin  = time.Minute
	DefaultSteady  = 2 * time.Second
	DefaultTimeout = 5 * time.Minute
	DefaultDrain   = 30 * time.Second
)

// NewRevision joins a release, its valid service and an environment's settings.
func NewRevision(version string, files []File, s Service, settings Settings) Revision {
	s.Health.Within = cmp.Or(s.Health.Within, Duration(DefaultWithin))
	s.Health.Steady = cmp.Or(s.Health.Steady, new(Duration(DefaultSteady)))
	s.Timeout, s.Drain = cmp.Or(s.Timeout, Duration(DefaultTimeout)), cmp.Or(s.Drain, Duration(DefaultDrain))
	return Revision{Project: settings.Project(), Version: version, Files: files, Service: s, Listen: settings.Listen, Env: settings.Env}.Seal()
}

// Validate says what keeps the service from running from these files with these settings. The error begins with the
// field's path.
func (s Service) Validate(files []File, settings Settings) error {
	_, badPath := url.ParseRequestURI(s.Health.HTTP)
	archive := slices.ContainsFunc([]string{".tar", ".tar.gz", ".tgz", ".tar.zst"}, func(end string) bool { return strings.HasSuffix(s.Unpack, end) })
	switch {
	case len(s.Run) > 0 && len(s.Activate) > 0:
		return errors.New("activate: it is for a service without run; to run something first, use before")
	case len(s.Run) > 0 && len(s.Check) > 0:
		return errors.New("check: it is for a service without run; use health")
	case len(s.Run) == 0 && settings.Listen != "":
		return fmt.Errorf("run: %s listens on %s, so the service needs a command that listens on $PORT", settings.Name, settings.Listen)
	case s.Health.HTTP != "" && settings.Listen == "":
		return fmt.Errorf("health.http: %s has no listen, so the service gets no port", settings.Name)
	case s.Health.HTTP != "" && (badPath != nil || !strings.HasPrefix(s.Health.HTTP, "/")):
		return fmt.Errorf("health.http: %.80q is no path; write it like /up", s.Health.HTTP)
	case s.Unpack != "" && !archive:
		return fmt.Errorf("unpack: %.80q does not end in .tar, .tar.gz, .tgz or .tar.zst", s.Unpack)
	case s.Unpack != "" && fileNamed(files, s.Unpack) == nil:
		return fmt.Errorf("unpack: the release has no file %.140q; it has %s", s.Unpack, FileNames(files))
	case len(s.Secrets) > runs.MaxSecrets:
		return fmt.Errorf("secrets: %d are more than %d", len(s.Secrets), runs.MaxSecrets)
	}
	for i, name := range s.Secrets {
		if !runs.ValidSecretName(name) { // not quoted: it may be the secret itself
			return fmt.Errorf("secrets[%d]: give only a name, such as DATABASE_URL; the value is a file on each host", i)
		}
		if _, set := settings.Env[name]; set {
			return fmt.Errorf("secrets[%d]: %s is in the env of %s too", i, name, settings.Name)
		}
	}
	return cmp.Or(
		s.checkCommand("run", s.Run, files), s.checkCommand("before", s.Before, files), s.checkCommand("activate", s.Activate, files), s.checkCommand("check", s.Check, files),
		within("health.within", s.Health.Within, time.Hour), within("health.steady", *cmp.Or(s.Health.Steady, new(Duration)), time.Hour),
		within("timeout", s.Timeout, 24*time.Hour), within("drain", s.Drain, time.Hour),
	)
}

func (s Service) checkCommand(field string, argv []string, files []File) error {
	if len(argv) == 0 {
		return nil
	}
	all := strings.Join(argv, " ")
	if argv[0] == "" || len(all) > runs.MaxArgumentBytes || !utf8.ValidString(all) || strings.ContainsRune(all, 0) {
		return fmt.Errorf("%s: it needs a program, and at most %d bytes of UTF-8 without a NUL", field, runs.MaxArgumentBytes)
	}
	if s.Unpack != "" || path.IsAbs(argv[0]) || !strings.Contains(argv[0], "/") { // only the host can tell
		return nil
	}
	switch f := fileNamed(files, path.Clean(argv[0])); {
	case f == nil:
		return fmt.Errorf("%s[0]: the release has no file %.140q; it has %s", field, argv[0], FileNames(files))
	case !f.Executable:
		return fmt.Errorf("%s[0]: %s is not executable in the release; run chmod +x before you release it", field, argv[0])
	}
	return nil
}

func fileNamed(files []File, name string) *File {
	if i := slices.IndexFunc(files, func(f File) bool { return f.Name == name }); i >= 0 {
		return &files[i]
	}
	return nil
}

// FileNames names the first few files, for a message.
func FileNames(files []File) string {
	const shown = 8
	var names []string
	for _, f := range files[:min(len(files), shown)] {
		names = append(names, f.Name)
	}
	if len(files) > shown {
		names = append(names, fmt.Sprintf("and %d more", len(files)-shown))
	}
	return strings.Join(names, ", ")
}
