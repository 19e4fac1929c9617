// This file defines previews: passing copies of an application with its databases, each of which runs one branch.

package model

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// ErrPreview (FY-SVC-088) refuses a preview, or says why it has not started.
var ErrPreview = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-088", Message: "the preview cannot run"}

// Previews is the template of an application's previews. Only one environment of a project may have one.
type Previews struct {
	Domain string      `json:"domain"` // begins with {name}
	Data   PreviewData `json:"data,omitempty"`
	// Seed is a command of the application that runs once, after the first migration of empty data.
	Seed []string `json:"seed,omitempty"`
	// Scrub and KeepVolumes are as in Settings. Production's data needs a Scrub, which may be the word none.
	Scrub       string   `json:"scrub,omitempty"`
	KeepVolumes []string `json:"keep_volumes,omitempty"`
	// Env has variables, in whose values {name} and {domain} are replaced.
	Env    map[string]string `json:"env,omitempty"`
	Expire Duration          `json:"expire,omitempty"` // after the last shipment or visit; defaults to three days
	Max    int               `json:"max,omitempty"`    // defaults to 5
	Memory Memory            `json:"memory,omitempty"` // of each container; defaults to 512MiB
	Access *Access           `json:"access,omitempty"` // defaults to the password in the secret SITE_PASSWORD
	Hosts  []string          `json:"hosts,omitempty"`  // defaults to the application's labels
}

// PreviewData says what a preview's databases begin with.
type PreviewData string

// These are the kinds of data. The default is EmptyData.
const (
	EmptyData      PreviewData = "empty"
	ProductionData PreviewData = "production"
)

const (
	// NoScrub is the word with which a template lets previews have production's data as it is.
	NoScrub = "none"
	// PreviewSuffix ends the version of each release for previews. No other environment or channel takes those.
	PreviewSuffix = "+preview"
	// PreviewSeedTask runs Previews.Seed.
	PreviewSeedTask = "preview-seed"
	// SitePassword is the usual secret of a copy's access rule.
	SitePassword = "SITE_PASSWORD"

	maxScrub = 32 << 10
)

// IsPreviewVersion reports whether a release is for previews.
func IsPreviewVersion(version string) bool { return strings.HasSuffix(version, PreviewSuffix) }

// PreviewSecrets returns the name under which the secrets of a project's previews are stored, as if of an environment.
func PreviewSecrets(project string) string { return project + "/previews" }

// WithDefaults returns the template of an application with these labels.
func (t Previews) WithDefaults(hosts []string) Previews {
	t.Expire, t.Max, t.Memory = cmp.Or(t.Expire, Duration(72*time.Hour)), cmp.Or(t.Max, 5), cmp.Or(t.Memory, "512MiB")
	if t.Access = cmp.Or(t.Access, &Access{PasswordSecret: SitePassword}); len(t.Hosts) == 0 {
		t.Hosts = hosts
	}
	return t
}

// Application returns the settings that the template gives to a preview of an environment.
func (t Previews) Application(of Settings, name string) Settings {
	t = t.WithDefaults(of.Hosts)
	_, label, _ := strings.Cut(name, "/")
	domain := strings.Replace(t.Domain, "{name}", label, 1)
	s := Settings{
		Name: name, CopyOf: of.Name, Hosts: t.Hosts, Service: of.Service, Domains: []string{domain}, TLS: of.TLS,
		Access: t.Access, Rollout: Policy{Watch: new(Duration)}, Env: map[string]string{},
		Preview: &PreviewPart{Of: name, Memory: t.Memory, Seed: t.Seed},
	}
	for key, value := range t.Env {
		s.Env[key] = strings.NewReplacer("{name}", label, "{domain}", domain).Replace(value)
	}
	return s
}

var previewLabel = lazyregexp.New(`^[a-z0-9]([a-z0-9-]{0,28}[a-z0-9])?$`)

// CheckPreviewName returns an error unless a name can begin a domain.
func CheckPreviewName(name string) error {
	project, label, _ := strings.Cut(name, "/")
	if CheckName(name) != nil || !previewLabel.MatchString(label) || name == PreviewSecrets(project) {
		return ErrInvalid.Because("%.140q cannot be the name of a preview, which becomes a part of its domain", name).
			Hinted("write PROJECT/NAME with up to 30 lower-case letters, digits and hyphens, like shop/pr-12")
	}
	return nil
}

func (s Settings) checkPreviews() error {
	t := s.Previews
	switch {
	case s.ScrubOrNil() != nil && s.CopyOf == "":
		return errors.New("scrub: only an environment with copy_of can have scrub or keep_volumes")
	case len(s.Scrub) > maxScrub:
		return fmt.Errorf("scrub: the script has more than %d bytes", maxScrub)
	case t == nil:
		return nil
	}
	first, _, _ := strings.Cut(t.Domain, ".")
	switch isOfProduction := t.Data == ProductionData; {
	case s.CopyOf != "":
		return errors.New("previews: a copy cannot have previews; write this into the file of " + s.CopyOf)
	case !strings.Contains(first, "{name}"):
		return errors.New(`previews.domain: write {name} before the first dot, like "{name}.preview.example.org"`)
	case !isOfProduction && t.Data != "" && t.Data != EmptyData:
		return fmt.Errorf("previews.data: %.40q is neither empty nor production", t.Data)
	case isOfProduction && t.Scrub == "":
		return errors.New("previews.scrub: name a file of SQL that removes personal data, or write none")
	case isOfProduction && len(t.Seed) > 0, !isOfProduction && (t.Scrub != "" || len(t.KeepVolumes) > 0):
		return errors.New("previews.data: seed is for empty data, and scrub and keep_volumes are for production's")
	case t.Max < 0 || t.Max > 100:
		return errors.New("previews.max: must be from 1 to 100")
	case t.Expire != 0 && time.Duration(t.Expire) < time.Minute:
		return errors.New("previews.expire: must be at least a minute")
	case len(t.Seed) > 0 && checkArguments("", t.Seed) != nil:
		return checkArguments("previews.seed", t.Seed)
	}
	example := t.Application(s, s.Project()+"/"+strings.Repeat("x", 30))
	example.Scrub, example.Limits = t.Scrub, map[string]Limits{Web: {Memory: t.Memory}}
	if t.Memory == "" {
		example.Limits = nil
	}
	if err := example.Validate(); err != nil {
		return fmt.Errorf("previews: %w", err)
	}
	return nil
}

// NamesScript reports whether a value of scrub is the name of a file. A client replaces that by the file's text.
func NamesScript(scrub string) bool {
	return strings.HasSuffix(scrub, ".sql") && !strings.Contains(scrub, "\n")
}

// PreviewPart marks an environment of a preview. Only a daemon writes it.
type PreviewPart struct {
	Of     string `json:"of"` // the preview, which has the name of its application
	Memory Memory `json:"memory"`
	// Secrets names all that its service.yaml may ask for.
	Secrets []string `json:"secrets,omitempty"`
	Seed    []string `json:"seed,omitempty"`
	// SharesSeed lets the host fill it from the files of an earlier preview's database.
	SharesSeed bool `json:"shares_seed,omitempty"`
}

// IsPreview reports whether the environment is the application of a preview.
func (s Settings) IsPreview() bool { return s.Preview != nil && s.Preview.Of == s.Name }

// checkPreview returns an error if a service wants more than a preview gets.
func (s Service) checkPreview(settings Settings) error {
	if settings.Preview == nil {
		return nil
	}
	if s.Image == "" || s.Protocol == ProtocolTCP && settings.IsPreview() {
		return errors.New("image: a preview must be a container that speaks HTTP, to be kept apart from production")
	}
	for i, name := range s.Secrets {
		if !slices.Contains(settings.Preview.Secrets, name) {
			return fmt.Errorf("secrets[%d]: previews have no secret %s; an admin stores a test value with: "+
				"forgeyard secret set %[2]s --env %s", i, name,
				PreviewSecrets(Settings{Name: settings.Preview.Of}.Project()))
		}
	}
	return nil
}

// inPreview returns a service with the limits of a preview. Its maps must be copies.
func (s Service) inPreview(part PreviewPart) Service {
	limit := func(l *Limits) { l.Memory = part.Memory }
	limit(&s.Limits)
	for name, p := range s.Processes {
		if limit(&p.Limits); name == Web {
			p.Count = new(1)
		}
		s.Processes[name] = p
	}
	s.Tasks, s.ShmSize = map[string]Task{}, part.Memory
	if len(part.Seed) > 0 {
		s.Tasks[PreviewSeedTask] = Task{Run: part.Seed, Timeout: Duration(DefaultCommandTimeout)}
	}
	return s
}

// Scrub says what is left of restored data.
type Scrub struct {
	SQL  string   `json:"sql,omitempty"` // without it, no database is left
	Keep []string `json:"keep,omitempty"`
}

// ScrubOrNil returns nil if restored data stays as it is.
func (s Settings) ScrubOrNil() *Scrub {
	if s.Scrub == "" && len(s.KeepVolumes) == 0 {
		return nil
	}
	return &Scrub{s.Scrub, s.KeepVolumes}
}

// InheritedVariables returns those of an original's that its copy may have.
func InheritedVariables(original map[string]string) map[string]string {
	harmless := map[string]string{}
	maps.Copy(harmless, original)
	maps.DeleteFunc(harmless, func(name, value string) bool { return !IsHarmlessVariable(name, value) })
	return harmless
}

// Preview is the state of a preview, which need not exist. One whose first start has failed is erased, and keeps its
// Failure.
type Preview struct {
	Meta
	CopyStatus
	Address    string    `json:"address,omitempty"`
	Commit     string    `json:"commit,omitempty"`
	AwaitsHost bool      `json:"awaits_host,omitempty"` // only an absent host has yet to erase it
	Bytes      int64     `json:"bytes,omitempty"`       // of its volumes and those of its databases
	ExpiresAt  time.Time `json:"expires_at,omitzero"`
	// Now and Settings are only in the document of a single preview. The settings are those of the template.
	Now      time.Time `json:"now,omitzero"`
	Settings *Settings `json:"settings,omitempty"`
}

// PreviewRequest ships a version to a preview, and creates that unless it exists.
type PreviewRequest struct {
	Version string `json:"version"`
	Commit  string `json:"commit,omitempty"`
	// Pipeline is as in Shipment. It and Began keep a slow job from bringing back an old version or a deleted preview.
	Pipeline int64     `json:"pipeline,omitempty"`
	Began    time.Time `json:"began,omitzero"`
	// Once makes a repetition harmless: nothing is done if the last request was for this version.
	Once bool `json:"once,omitempty"`
}

// PreviewDeletion erases a preview, which need not exist.
type PreviewDeletion struct {
	Pipeline int64 `json:"pipeline,omitempty"`
	// Returns is true if the caller creates it again at once. It then keeps its certificate.
	Returns bool `json:"returns,omitempty"`
}
