// This file decides from a request and the facts what a shipment will do. Its functions are pure.

package ship

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/envsettings"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// plan is a request that has been checked against the environment. Its Sources.Generate is decided.
type plan struct {
	Request
	existing *model.Environment // nil if the environment is to be created
	settings model.Settings     // the settings that the environment is to have
	// unlabelled lists the hosts that should run the environment, but still lack the labels that it selects.
	unlabelled []string
	isPreview  bool
}

func (p plan) changesSettings() bool { return p.existing == nil || p.Settings != nil }

func (p plan) setsAccessRule() bool { return p.Settings != nil && p.Settings.Settings.Access != nil }

func (p plan) removesProtections() bool { return p.Settings != nil && len(p.Settings.Removes) > 0 }

// hostLabels returns the labels that the environment's hosts have now, or nil if all hosts are about to get a new one.
func (p plan) hostLabels() []string {
	if len(p.unlabelled) > 0 {
		return nil
	}
	return p.settings.Hosts
}

// followedChannel returns the channel that an environment follows, without its project, or "".
func followedChannel(settings model.Settings) string {
	_, channel, _ := strings.Cut(settings.Follow, "/")
	return channel
}

// Option names a part of a Request.
type Option int

// These are the options that some environments cannot use.
const (
	OptionAbsent      Option = iota + 1 // A channel's rollouts follow the environment's own policy.
	OptionDropVolumes                   // Only a rollout that ship requests itself can drop a volume.
	OptionPort                          // Only a generated service.yaml takes its port from the request.
)

// UnusableError refuses a request with an option that would have no effect. The command explains it.
type UnusableError struct{ Option Option }

func (*UnusableError) Error() string { return "an option has no effect on this environment" }

func decide(request Request, found facts) (p plan, err error) {
	p = plan{Request: request, existing: found.existing}
	switch {
	case request.Settings != nil:
		p.settings, err = protectedSettings(*request.Settings, found.existing)
	case found.existing != nil:
		p.settings = found.existing.Settings
		err = checkHasDomains(p.settings, request.Domains)
	case len(found.hosts) == 0:
		err = &shell.Refusal{
			Message: "the fleet has no host that could run " + request.Environment,
			Hint:    "add one: forgeyard fleet add deploy-host MACHINE",
		}
	default:
		p.settings = model.Settings{Name: request.Environment, Domains: request.Domains}
		p.settings.Hosts, p.unlabelled = selectAll(request.Environment, found.hosts)
	}
	if err != nil {
		return p, err
	}
	p.Sources.Generate = generatesServiceFile(request, found)
	return p, p.checkOptions()
}

func (p plan) checkOptions() error {
	follows := followedChannel(p.settings) != ""
	awaitsAccessRule := p.Settings != nil && envsettings.StatesAccess(*p.Settings)
	switch {
	case p.Absent != nil && follows && !awaitsAccessRule:
		return &UnusableError{OptionAbsent}
	case p.DropVolumes != nil && (follows || p.NoDeploy):
		return &UnusableError{OptionDropVolumes}
	case p.Sources.Port != 0 && !p.Sources.Generate:
		return &UnusableError{OptionPort}
	}
	return nil
}

// generatesServiceFile reports whether the service.yaml is generated from the image's command and port. That never
// replaces a file that somebody has written, because a command in the wrong folder would then drop the service's
// volumes and secrets.
func generatesServiceFile(request Request, found facts) bool {
	switch {
	case !found.lacksServiceFile:
		return false
	case hasRun(found.existing):
		return found.lastWasGenerated
	}
	return len(request.Domains) > 0 || request.Sources.Port != 0
}

// protectedSettings returns the settings of a file, with the protections that only the existing environment has.
// The environment may be nil.
func protectedSettings(file servicefile.EnvironmentFile, existing *model.Environment) (model.Settings, error) {
	if existing == nil {
		return file.Settings, nil
	}
	omitted, removed := envsettings.MissingProtections(file, *existing)
	return envsettings.WithProtections(file.Settings, existing.Settings, slices.Concat(omitted, removed))
}

func checkHasDomains(settings model.Settings, domains []string) error {
	for _, name := range domains {
		if slices.Contains(settings.Domains, name) {
			continue
		}
		return &shell.Refusal{
			Message: fmt.Sprintf("%s exists without the domain %s, and --domain changes no environment",
				settings.Name, name),
			Hint: "list the domain in the environment's file, and ship with --settings FILE instead. " +
				"If you have no such file, this prints one: forgeyard env settings " + settings.Name,
		}
	}
	return nil
}

// servesLabel is the prefix of the label that hosts get if they have none in common.
const servesLabel = "serves="

// selectAll returns the labels that all the hosts share. If they share none, it returns a new label that is named
// after the environment, and the hosts that still need it.
func selectAll(environment string, hosts []model.Host) (labels, unlabelled []string) {
	own := servesLabel + environment
	for _, label := range hosts[0].Labels {
		ofAnother := strings.HasPrefix(label, servesLabel) && label != own
		lacksIt := func(h model.Host) bool { return !slices.Contains(h.Labels, label) }
		if !ofAnother && !slices.ContainsFunc(hosts, lacksIt) {
			labels = append(labels, label)
		}
	}
	if len(labels) > 0 {
		return labels, nil
	}
	for _, h := range hosts {
		unlabelled = append(unlabelled, h.Name)
	}
	return []string{own}, unlabelled
}
