// This file defines and validates an environment's settings.

package model

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Settings says where and how a project's service runs. A change takes effect with the next rollout, except that a
// change of Domains, Routes, Access, Home or Backup takes effect immediately.
type Settings struct {
	Name       string            `json:"name"`             // in the form PROJECT/NAME
	Hosts      []string          `json:"hosts"`            // the labels that a host must have
	Listen     string            `json:"listen,omitempty"` // the public address of an HTTP service
	Env        map[string]string `json:"env,omitempty"`
	Follow     string            `json:"follow,omitempty"`  // a channel of the project to deploy from, as PROJECT/CHANNEL
	Service    string            `json:"service,omitempty"` // the release's file that describes the service; defaults to DefaultServiceFile
	Rollout    Policy            `json:"rollout,omitzero"`
	Count      map[string]int    `json:"count,omitempty"`  // overrides the number of copies on each host, by process
	Limits     map[string]Limits `json:"limits,omitempty"` // overrides the service's limits, by process
	Domains    []string          `json:"domains,omitempty"`
	RedirectTo string            `json:"redirect_to,omitempty"` // one of Domains, to which the others redirect
	TLS        TLS               `json:"tls,omitempty"`
	Uses       map[string]string `json:"uses,omitempty"` // other environments, by the name under which the service reaches each
	Home       *bool             `json:"home,omitempty"` // if false, the service is not pinned to one host, and every host runs it on its own volumes
	Backup     *Backup           `json:"backup,omitempty"`
	Access     *Access           `json:"access,omitempty"` // if absent, everybody may visit
	// Routes maps path prefixes of Domains to the environments that serve them. A change keeps the stored routes that
	// it omits, and removes those whose target is "none".
	Routes map[string]string `json:"routes,omitempty"`
	// CopyOf marks the environment as a disposable copy of another environment in the same project.
	CopyOf string `json:"copy_of,omitempty"`
	// Background enables the service's workers and scheduled tasks. Setting it to false stops the
	// schedules at once, and the workers at the next rollout. It defaults to true unless CopyOf is set.
	Background *bool `json:"background,omitempty"`
	// Outbound lets a copy connect to other destinations than the environments in Uses, from the next rollout on.
	Outbound bool `json:"outbound,omitempty"`
	// Scrub is SQL that removes personal data from whatever is restored into a copy, before that opens. Of the other
	// files, only the volumes in KeepVolumes stay.
	Scrub       string       `json:"scrub,omitempty"`
	KeepVolumes []string     `json:"keep_volumes,omitempty"`
	Previews    *Previews    `json:"previews,omitempty"`
	Preview     *PreviewPart `json:"preview,omitempty"`
	// External makes the environment a database elsewhere. Once the environment has run, it cannot be removed, and only
	// SettingsChange.Replicated can add it.
	External *External `json:"external,omitempty"`
}

// SettingsChange is a request to create an environment, or to replace its settings. A protection that Settings omits is kept. The
// protections are access, backup, backup.drill, follow, rollout.backup_first, copy_of, routes, and
// background if it is false.
type SettingsChange struct {
	Settings Settings `json:"settings"`
	Remove   []string `json:"remove,omitempty"` // the omitted protections that are to be removed
	// Expect is the Environment.SettingsDigest on which the change is based, or "" if the environment must not exist. If it is set and the
	// settings have changed since, the request is refused.
	Expect *string `json:"expect,omitempty"`
	// ReplaceAccess also replaces an access rule that the hosts have kept after a restore of the database.
	ReplaceAccess bool `json:"replace_access,omitempty"`
	// Replicated states that the data of a stopped PostgreSQL has been copied to the server of Settings.External, as
	// env replicate does. The environment then becomes a database elsewhere, and its own server never runs again.
	Replicated bool `json:"replicated,omitempty"`
	// DryRun only checks the change. With Replicated, the server may still run.
	DryRun bool `json:"dry_run,omitempty"`
}

// DefaultServiceFile is the default name of the release's file that describes its service.
const DefaultServiceFile = "service.yaml"

// Policy says how a rollout proceeds. The zero value deploys to all hosts at once, and requires all of them to be
// connected.
type Policy struct {
	Canary    int      `json:"canary,omitempty"` // the number of hosts that get the new revision first
	Soak      Duration `json:"soak,omitempty"`   // how long the canary hosts serve the new revision before the others are updated
	MaxErrors Amount   `json:"max_errors,omitempty"`
	Batch     Amount   `json:"batch,omitempty"`  // how many hosts are updated at a time; defaults to all
	Absent    int      `json:"absent,omitempty"` // how many disconnected hosts a rollout may skip
	// Watch is the period after a revision goes live in which its failure causes an automatic rollback. It defaults to
	// DefaultWatch.
	Watch *Duration `json:"watch,omitempty"`
	// BackupFirst lists the environments to back up before the service's `before` command runs. An entry of the
	// form ENV:TASK runs that task instead of a backup. An empty list turns the backups off. The default is each used
	// tcp service that has a backup, except Redis, and the environment itself if its backups hold SQLite databases.
	BackupFirst *[]string `json:"backup_first,omitempty"`
}

// These are the defaults of a Policy.
const (
	DefaultWatch            = 30 * time.Second
	DefaultMaxErrors Amount = "10%"
)

// WatchTime returns Watch or its default.
func (p Policy) WatchTime() time.Duration {
	if p.Watch == nil {
		return DefaultWatch
	}
	return time.Duration(*p.Watch)
}

// ErrorShare returns MaxErrors or its default, as a fraction from 0 to 1.
func (p Policy) ErrorShare() float64 {
	n, _, _ := cmp.Or(p.MaxErrors, DefaultMaxErrors).parse()
	return n / 100
}

// BatchSize returns how many of the given number of hosts are updated at a time. It is at least 1.
func (p Policy) BatchSize(hosts int) int {
	n, percent, _ := cmp.Or(p.Batch, "100%").parse()
	if percent {
		n = math.Ceil(n * float64(hosts) / 100)
	}
	return max(1, int(n))
}

// Amount is a number, or a percentage such as "25%".
type Amount string

var amountPattern = regexp.MustCompile(`^([0-9]{1,6}(?:\.[0-9]+)?) ?(%?)$`)

func (a Amount) parse() (n float64, percent, ok bool) {
	m := amountPattern.FindStringSubmatch(string(a))
	if m == nil {
		return 0, false, false
	}
	n, _ = strconv.ParseFloat(m[1], 64) // The pattern matches only valid numbers.
	return n, m[2] != "", m[2] == "" || n <= 100
}

var (
	environmentName = lazyregexp.New(`^[a-z0-9][a-z0-9._-]{0,63}/[a-z0-9][a-z0-9._-]{0,63}$`)
	hostName        = lazyregexp.New(`^[A-Za-z0-9._-]{1,64}$`)
)

// CheckName returns an error unless name is a valid name for an environment.
func CheckName(name string) error {
	if !environmentName.MatchString(name) {
		return ErrInvalid.Because("%.140q is not an environment's name", name).Hinted("write PROJECT/NAME in lower case, like shop/production")
	}
	return nil
}

// CheckHostName returns an error unless name is a valid name for a host, which is the id in its certificate.
func CheckHostName(name string) error {
	if !hostName.MatchString(name) || strings.Trim(name, ".") == "" {
		return ErrInvalid.Because("%.80q is not a host's name", name).Hinted("use the name that was given to pki issue host")
	}
	return nil
}

// Project returns the project whose releases the environment runs.
func (s Settings) Project() string {
	project, _, _ := strings.Cut(s.Name, "/")
	return project
}

// maxVariableBytes limits the total size of the names and values of an environment's variables.
const maxVariableBytes = 32 << 10

// Validate returns an error if the settings are invalid. The error begins with the field's path.
func (s Settings) Validate() error {
	switch {
	case !environmentName.MatchString(s.Name):
		return fmt.Errorf("name: %.140q is not PROJECT/NAME in lower case, like shop/production", s.Name)
	case len(s.Hosts) == 0:
		return errors.New("hosts: give the labels that select the environment's hosts, like [env=production]")
	case s.Follow != "" && (!environmentName.MatchString(s.Follow) || !strings.HasPrefix(s.Follow, s.Project()+"/")):
		return fmt.Errorf("follow: %.140q is not a channel of the project; write it like %s/stable", s.Follow, s.Project())
	case s.Service != "" && runs.ValidateName("service", s.Service) != nil:
		return fmt.Errorf("service: %.140q is not the name of a release's file", s.Service)
	}
	if err := runs.ValidateLabels(s.Hosts); err != nil {
		return fmt.Errorf("hosts: %s", strings.TrimPrefix(err.Error(), "labels: "))
	}
	if s.Listen != "" {
		host, port, err := net.SplitHostPort(s.Listen)
		if host == PrivateAddress {
			host = ""
		}
		if n, _ := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || port != strconv.FormatUint(n, 10) || host != "" && net.ParseIP(host) == nil {
			return fmt.Errorf("listen: %.80q is not a port or an address with a port, like \":8080\", private:5432 or \"127.0.0.1:8080\"", s.Listen)
		}
	}
	size := 0
	for name, value := range s.Env {
		size += len(name) + len(value)
		switch {
		case !runs.ValidSecretName(name):
			return fmt.Errorf("env: %.80q is not a valid name for a variable", name)
		case name == "PORT" && s.Public() || strings.HasPrefix(name, "FORGEYARD_"):
			return fmt.Errorf("env: %s is set by the host; leave it out", name)
		case !utf8.ValidString(value) || strings.ContainsRune(value, 0):
			return fmt.Errorf("env: the value of %s is not UTF-8, or has a NUL", name)
		case size > maxVariableBytes:
			return fmt.Errorf("env: names and values have more than %d bytes", maxVariableBytes)
		}
	}
	if err := s.Rollout.validate(); err != nil {
		return fmt.Errorf("rollout.%w", err)
	}
	if err := checkCounts(s.Count); err != nil {
		return err
	}
	if err := checkOverrides(s.Limits); err != nil {
		return err
	}
	if err := s.checkDomains(); err != nil {
		return err
	}
	if err := s.checkRedirect(); err != nil {
		return err
	}
	if err := s.checkRoutes(); err != nil {
		return err
	}
	if err := s.checkUses(); err != nil {
		return err
	}
	if err := s.checkAccess(); err != nil {
		return err
	}
	if err := s.checkCopy(); err != nil {
		return err
	}
	if err := s.checkPreviews(); err != nil {
		return err
	}
	if err := s.checkExternal(); err != nil {
		return err
	}
	return s.checkBackup()
}

func (p Policy) validate() error {
	_, percent, ok := p.MaxErrors.parse()
	batch, batchPercent, batchOK := p.Batch.parse()
	switch {
	case p.Canary < 0:
		return errors.New("canary: must be 0 or more")
	case p.Absent < 0:
		return errors.New("absent: must be 0 or more")
	case p.Soak != 0 && p.Canary == 0:
		return errors.New("soak: this field applies only to a rollout with a canary; add canary: 1")
	case p.MaxErrors != "" && (!ok || !percent):
		return fmt.Errorf("max_errors: %.20q is not a percentage; write it like 1%%", string(p.MaxErrors))
	case p.Batch != "" && (!batchOK || batch == 0 || !batchPercent && batch != math.Trunc(batch)):
		return fmt.Errorf("batch: %.20q is neither a number of hosts nor a percentage, like 25%%", string(p.Batch))
	}
	if err := p.checkBackupFirst(); err != nil {
		return err
	}
	if err := within("soak", p.Soak, 24*time.Hour); err != nil {
		return err
	}
	return within("watch", Duration(p.WatchTime()), 24*time.Hour)
}

func within(field string, d Duration, most time.Duration) error {
	if d < 0 || time.Duration(d) > most {
		return fmt.Errorf("%s: %s is not between 0 and %s", field, time.Duration(d), most)
	}
	return nil
}
