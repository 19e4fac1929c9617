// This file validates service.yaml and applies its defaults.

package model

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// These are the defaults of a Service.
const (
	DefaultWithin  = time.Minute
	DefaultSteady  = 2 * time.Second
	DefaultTimeout = 5 * time.Minute
	DefaultDrain   = 30 * time.Second
)

// NewRevision combines a release, its validated service and an environment's settings into a revision.
func NewRevision(version string, files []File, s Service, settings Settings) Revision {
	if s = s.withProcesses(settings); settings.Preview != nil {
		s = s.inPreview(*settings.Preview)
	}
	if s.Protocol == ProtocolTCP && len(s.Volumes) > 0 { // Two database servers must not open the same files.
		s.Switch = cmp.Or(s.Switch, StopFirst)
	}
	s.Health = s.Health.withDefaults()
	s.Timeout, s.Drain = cmp.Or(s.Timeout, Duration(DefaultTimeout)), cmp.Or(s.Drain, Duration(DefaultDrain))
	r := Revision{Project: settings.Project(), Version: version, Files: files, Service: s, Listen: settings.Listen, Env: settings.Env}
	r.Count, r.Limits, r.Pull = settings.Counts(s), settings.Limits, s.Image != "" && !s.hasLayout(files)
	r.Routed, r.RedirectTo, r.Uses = settings.Listen == "" && settings.Public(), settings.RedirectTo, settings.Uses
	r.Ignored, r.Service.Ignored, r.Offline = s.Ignored, nil, settings.IsOffline()
	if r.Scrub = settings.ScrubOrNil(); settings.Preview != nil {
		if r.Yields = true; settings.Preview.SharesSeed {
			r.SeedOf = settings.CopyOf
		}
	}
	if x := settings.External; x != nil {
		r.External, r.Service.Secrets = x, x.secrets(s.Secrets)
		r.Service.Health.Steady = new(Duration)
	}
	return r.Seal()
}

func (h Health) withDefaults() Health {
	h.Within, h.Steady = cmp.Or(h.Within, Duration(DefaultWithin)), cmp.Or(h.Steady, new(Duration(DefaultSteady)))
	return h
}

// Validate returns an error if the service cannot run from these files with these settings. The error begins with the
// field's path.
func (s Service) Validate(files []File, settings Settings) error {
	if err := s.ValidateAlone(); err != nil {
		return err
	}
	if err := s.checkPreview(settings); err != nil {
		return err
	}
	if err := s.checkPlacement(settings); err != nil {
		return err
	}
	if err := s.checkOverridesFit(settings); err != nil {
		return err
	}
	if err := s.checkProtocolFits(settings); err != nil {
		return err
	}
	if err := s.checkImageSource(files); err != nil {
		return err
	}
	if err := s.checkStaticFiles(files, settings); err != nil {
		return err
	}
	if err := s.CheckBackupFits(settings); err != nil {
		return err
	}
	switch {
	case !s.HasWeb() && len(s.Static) == 0 && settings.Listen == "" && settings.Public():
		return fmt.Errorf("run: %s has domains, so the service needs a command that listens on $PORT, or a `static` folder", settings.Name)
	case !s.HasWeb() && len(s.Static) == 0 && settings.Listen != "":
		return fmt.Errorf("run: %s listens on %s, so the service needs a command that listens on $PORT", settings.Name, settings.Listen)
	case s.Health.HTTP != "" && !settings.Public():
		return fmt.Errorf("health.http: %s sets neither `listen` nor `domains`, so the service gets no port", settings.Name)
	case s.Unpack != "" && fileNamed(files, s.Unpack) == nil:
		return fmt.Errorf("unpack: the release has no file %.140q; it has %s", s.Unpack, FileNames(files))
	}
	for i, name := range s.Secrets {
		if _, set := settings.Env[name]; set {
			return fmt.Errorf("secrets[%d]: %s is also set under `env` in the settings of %s", i, name, settings.Name)
		}
	}
	for i, dir := range s.Writable {
		if fileNamed(files, path.Clean(dir)) != nil {
			return fmt.Errorf("writable[%d]: %s is a file of the release; name a folder", i, dir)
		}
	}
	for _, name := range names(s.Volumes) {
		if fileNamed(files, path.Clean(s.Volumes[name])) != nil {
			return fmt.Errorf("volumes.%s: %s is a file of the release; name a folder", name, s.Volumes[name])
		}
	}
	return s.eachCommand(func(field string, argv []string) error { return s.checkProgram(field, argv[0], files) })
}

// ValidateAlone performs the checks that depend neither on the release's files nor on the environment. The error begins
// with the field's path.
func (s Service) ValidateAlone() error {
	archive := slices.ContainsFunc([]string{".tar", ".tar.gz", ".tgz", ".tar.zst"}, func(end string) bool { return strings.HasSuffix(s.Unpack, end) })
	switch {
	case s.HasProcess() && len(s.Activate) > 0:
		return errors.New("activate: this field is only for a service without `run`; to run something first, use `before`")
	case s.HasProcess() && len(s.Deactivate) > 0:
		return errors.New("deactivate: this field is only for a service without `run`; a process is stopped with SIGTERM")
	case s.HasProcess() && len(s.Check) > 0:
		return errors.New("check: this field is only for a service without `run`; use `health` instead")
	case s.Unpack != "" && !archive:
		return fmt.Errorf("unpack: %.80q does not end in .tar, .tar.gz, .tgz or .tar.zst", s.Unpack)
	case len(s.Secrets) > runs.MaxSecrets:
		return fmt.Errorf("secrets: %d entries; the limit is %d", len(s.Secrets), runs.MaxSecrets)
	case s.Signal != "" && s.Signal != SignalAll && s.Signal != SignalMain:
		return fmt.Errorf("signal: %.40q is neither all nor main; it selects which processes get SIGTERM", s.Signal)
	case s.Switch != "" && s.Switch != Beside && s.Switch != StopFirst:
		return fmt.Errorf("switch: %.40q is neither beside nor stop-first", s.Switch)
	}
	for i, name := range s.Secrets {
		// The error does not quote the name, because the user may have pasted the secret's value in its place.
		if !runs.ValidSecretName(name) {
			return fmt.Errorf("secrets[%d]: give only a name, such as DATABASE_URL; set the value with forgeyard secret set", i)
		}
	}
	if err := s.checkHealth(s.Health); err != nil {
		return err
	}
	if err := s.checkProcesses(); err != nil {
		return err
	}
	if err := s.checkTasks(); err != nil {
		return err
	}
	if err := s.checkImage(); err != nil {
		return err
	}
	if err := s.checkArgs(s.Run, s.Args); err != nil {
		return err
	}
	if err := s.checkLimits(s.Limits); err != nil {
		return err
	}
	if err := s.checkProtocol(); err != nil {
		return err
	}
	if err := s.checkWritable(); err != nil {
		return err
	}
	if err := s.checkVolumes(); err != nil {
		return err
	}
	if err := s.checkStatic(); err != nil {
		return err
	}
	if err := s.checkProxy(); err != nil {
		return err
	}
	if err := s.checkBackupSteps(); err != nil {
		return err
	}
	if err := s.eachCommand(checkArguments); err != nil {
		return err
	}
	if err := within("timeout", s.Timeout, 24*time.Hour); err != nil {
		return err
	}
	return within("drain", s.Drain, time.Hour)
}

var hostHeader = lazyregexp.New(`^([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(:[0-9]{1,5})?$`)

// checkHealth checks the health settings of one of the service's processes.
func (s Service) checkHealth(h Health) error {
	switch err := h.check(); {
	case err != nil || h.Command == nil:
		return err
	case s.Image == "":
		return errors.New("health.command: this check runs in the service's container, and the service has no image; use health.http")
	case s.Init != nil && !*s.Init:
		return errors.New("health.command: this check needs the container's init process, which init: false disables; use health.http or health.front_page")
	case len(*h.Command) == 0:
		return errors.New("health.command: the command is empty; write it like [/app, health]")
	}
	return checkArguments("health.command", *h.Command)
}

func (h Health) check() error {
	switch _, badPath := url.ParseRequestURI(h.HTTP); {
	case h.HTTP != "" && (badPath != nil || !strings.HasPrefix(h.HTTP, "/")):
		return fmt.Errorf("health.http: %.80q is not a path; write it like /up, and put a host name in health.host", h.HTTP)
	case h.Host != "" && h.HTTP == "" && !h.ChecksFrontPage():
		return errors.New("health.host: this field sets the Host header of a request; add the path as health.http")
	case h.Host != "" && !hostHeader.MatchString(h.Host):
		return fmt.Errorf("health.host: %.80q is not a host name; write it like shop.example.org", h.Host)
	case h.Interval != 0 && time.Duration(h.Interval) < minInterval:
		return fmt.Errorf("health.interval: %s is less than %s", time.Duration(h.Interval), minInterval)
	}
	if err := within("health.within", h.Within, time.Hour); err != nil {
		return err
	}
	if err := within("health.steady", *cmp.Or(h.Steady, new(Duration)), time.Hour); err != nil {
		return err
	}
	if err := within("health.timeout", h.Timeout, time.Hour); err != nil {
		return err
	}
	return within("health.interval", h.Interval, time.Hour)
}

// These are limits on a service's settings.
const (
	minInterval = 100 * time.Millisecond
	maxWritable = 64
)

func (s Service) checkWritable() error {
	if len(s.Writable) > maxWritable {
		return fmt.Errorf("writable: %d folders; the limit is %d", len(s.Writable), maxWritable)
	}
	for i, dir := range s.Writable {
		clean := path.Clean(dir)
		if clean == "." || !fs.ValidPath(clean) || len(dir) > 1024 || strings.ContainsAny(dir, "\x00*") {
			return fmt.Errorf("writable[%d]: %.80q is not a folder inside the release's folder; write it like tmp or .next/cache", i, dir)
		}
		for _, earlier := range s.Writable[:i] {
			if overlap(clean, path.Clean(earlier)) {
				return fmt.Errorf("writable[%d]: %s and %s overlap; name only the outer folder", i, dir, earlier)
			}
		}
	}
	return nil
}

// eachCommand calls check for each command that is set, and returns the first error.
func (s Service) eachCommand(check func(field string, argv []string) error) (err error) {
	for _, c := range []struct {
		field string
		argv  []string
	}{
		{"run", s.Run}, {"before", s.Before}, {"activate", s.Activate}, {"deactivate", s.Deactivate}, {"check", s.Check},
		{"backup.dump", s.Backup.Dump}, {"backup.load", s.Backup.Load}, {"backup.check", s.Backup.Check},
	} {
		if err == nil && len(c.argv) > 0 {
			err = check(c.field, c.argv)
		}
	}
	if err != nil {
		return err
	}
	return s.eachNamedCommand(check)
}

func checkArguments(field string, argv []string) error {
	all := strings.Join(argv, " ")
	if argv[0] == "" || len(all) > runs.MaxArgumentBytes || !utf8.ValidString(all) || strings.ContainsRune(all, 0) {
		return fmt.Errorf("%s: the command needs a program, and may have at most %d bytes of UTF-8 without a NUL", field, runs.MaxArgumentBytes)
	}
	return nil
}

func (s Service) checkProgram(field, program string, files []File) error {
	// The program is in an archive, in an image or on the host itself, so it cannot be checked against the release's list of files.
	if s.Unpack != "" || s.Image != "" || path.IsAbs(program) || !strings.Contains(program, "/") {
		return nil
	}
	switch f := fileNamed(files, path.Clean(program)); {
	case f == nil:
		return fmt.Errorf("%s[0]: the release has no file %.140q; it has %s", field, program, FileNames(files))
	case !f.Executable:
		return fmt.Errorf("%s[0]: %s is not executable in the release; run chmod +x before you release it", field, program)
	}
	return nil
}

func fileNamed(files []File, name string) *File {
	if i := slices.IndexFunc(files, func(f File) bool { return f.Name == name }); i >= 0 {
		return &files[i]
	}
	return nil
}

// FileNames returns the names of the first few files, for use in a message.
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
