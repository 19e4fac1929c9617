// This file lets forgeyard ship create an environment for --domain, or apply the file of --settings.

package servicecmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// servesLabel is the prefix of a host label that `forgeyard ship` creates. It is used if an
// environment's hosts have no label in common by which they could be selected.
const servesLabel = "serves="

// target is the desired state of the environment, according to the command line.
type target struct {
	model.Settings
	// The field "unlabelled" lists the hosts that should run the environment, but still lack the labels by which Settings selects hosts.
	unlabelled []string
}

// readSettingsFile reads the file of --settings.
func (s *shipper) readSettingsFile(file string) error {
	settings, err := s.readSettings(file)
	if err != nil {
		return err
	}
	if settings.Settings.Name != s.environment {
		return shell.Usagef("name the file of "+s.environment, "--settings: %s describes %s", file, settings.Settings.Name)
	}
	s.fromFile = &settings
	return nil
}

// wantedSettings computes the settings that the command line asks for, without storing them. existing is nil if the
// environment does not exist.
func (s *shipper) wantedSettings(ctx context.Context, existing *model.Environment) (target, error) {
	switch {
	case s.fromFile != nil:
		settings, err := s.protectedSettings(existing)
		return target{Settings: settings}, err
	case existing != nil:
		return target{Settings: existing.Settings}, s.checkHasDomains(existing.Settings)
	}
	if err := CheckRecords(ctx, s.domains); err != nil {
		return target{}, err
	}
	list, err := shell.Call(ctx, s.App, (*client.Client).Hosts)
	if err != nil {
		return target{}, err
	}
	if len(list.Hosts) == 0 {
		return target{}, &shell.Refusal{
			Message: "the fleet has no host that could run " + s.environment, Hint: "add one: forgeyard fleet add deploy-host MACHINE",
		}
	}
	t := onAllHosts(s.environment, list.Hosts)
	t.Domains = s.domains
	return t, nil
}

func (s *shipper) checkHasDomains(settings model.Settings) error {
	for _, name := range s.domains {
		if !slices.Contains(settings.Domains, name) {
			return &shell.Refusal{
				Message: fmt.Sprintf("%s exists without the domain %s, and --domain changes no environment", s.environment, name),
				Hint: "list the domain in the environment's file, and ship with --settings FILE instead. If you have no such file, this prints one: " +
					"forgeyard env settings " + s.environment,
			}
		}
	}
	return nil
}

// onAllHosts returns a deployment target that selects all the given hosts through the labels that they share. If
// they share none, it uses a new label named after the environment, and records that each host still needs it.
func onAllHosts(environment string, hosts []model.Host) target {
	t := target{Settings: model.Settings{Name: environment}}
	t.Hosts = slices.DeleteFunc(slices.Clone(hosts[0].Labels), func(label string) bool {
		ofAnother := strings.HasPrefix(label, servesLabel) && label != servesLabel+environment
		return ofAnother || slices.ContainsFunc(hosts, func(h model.Host) bool { return !slices.Contains(h.Labels, label) })
	})
	if len(t.Hosts) == 0 {
		t.Hosts = []string{servesLabel + environment}
		for _, h := range hosts {
			t.unlabelled = append(t.unlabelled, h.Name)
		}
	}
	return t
}

// changedFields returns the names of the top-level fields in which two settings differ.
func changedFields(before, after model.Settings) (changed []string) {
	fields := func(s model.Settings) (byName map[string]json.RawMessage) {
		s.Hosts = slices.Sorted(slices.Values(s.Hosts))
		text, _ := json.Marshal(s) // The error is ignored, because settings can always be encoded as JSON.
		_ = json.Unmarshal(text, &byName)
		return byName
	}
	old, now := fields(before), fields(after)
	all := maps.Clone(old)
	maps.Copy(all, now)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return bytes.Equal(old[name], now[name]) })
}

// applySettings stores the environment's settings. It is called only after the release has been created. So if
// `forgeyard ship` stops earlier, because of a wrong image or a superseded CI pipeline, the settings stay unchanged.
func (s *shipper) applySettings(ctx context.Context, t target) error {
	existing, err := s.findEnvironment(ctx) // Read the environment again, because it may have changed during a long upload.
	if err != nil {
		return err
	}
	done := fmt.Sprintf("created %s on the hosts with %s", s.environment, strings.Join(t.Hosts, ", "))
	if existing != nil {
		if s.fromFile == nil {
			return s.checkHasDomains(existing.Settings)
		}
		if t.Settings, err = s.protectedSettings(existing); err != nil {
			return err
		}
		s.applied, s.channel = t.Settings, followedChannel(model.Environment{Settings: t.Settings})
		removes := s.announceProtections(*existing)
		oldPassword := oldPasswordWarning(*existing, t.Access)
		switch changed := changedFields(existing.Settings, t.Settings); {
		case oldPassword != "" && slices.Contains(changed, string(model.AccessRule)):
			return &shell.Refusal{
				Message: oldPassword, Hint: "if the password is unchanged, apply the file once: forgeyard env set FILE --keep-protections --yes",
			}
		case len(changed) > 0:
			done = fmt.Sprintf("changed the settings of %s: %s", s.environment, strings.Join(changed, ", "))
		case removes:
			// Send the settings although they look unchanged, so that the command fails before deploying if the user lacks permission to store them.
			done = ""
		default:
			return nil
		}
	}
	if err := s.recheckCommit(ctx); err != nil {
		return err
	}
	err = s.persist(ctx, func() error { return s.store(ctx, *cmp.Or(existing, &model.Environment{}), t) })
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Problem.Code == access.ErrDenied.Code {
		refusal.Problem.Message = "nothing was deployed, because the settings of " + s.environment + " must change first: " + refusal.Problem.Message
		if s.fromFile != nil {
			refusal.Problem.Hint = fmt.Sprintf("an admin applies the file with forgeyard env set, or creates a token that may: "+
				"forgeyard token create NAME --ship %s --permission %s", s.environment, limited(access.EnvManage, s.environment))
		} else {
			refusal.Problem.Hint = "let an admin run this command once"
		}
	}
	if err == nil && done != "" {
		s.progress("%s", done)
	}
	return err
}

func (s *shipper) store(ctx context.Context, before model.Environment, t target) error {
	for _, host := range t.unlabelled {
		if _, err := shell.Call2(ctx, s.App, (*client.Client).LabelHost, host, model.LabelRequest{Add: t.Hosts}); err != nil {
			return err
		}
	}
	change := model.SettingsChange{Settings: t.Settings}
	if s.fromFile != nil {
		change.Settings = s.fromFile.Settings
	}
	_, err := s.changeSettings(ctx, before, change, t.Settings)
	return err
}

// mayGenerateService reports whether a missing service.yaml may be generated from the image's command and port. A generated file never replaces a
// file that somebody has written, because a command in the wrong directory would then drop the service's volumes and secrets.
func (s *shipper) mayGenerateService(ctx context.Context, from releasefiles.Sources, settings model.Settings, existing *model.Environment) (bool, error) {
	_, err := os.Lstat(model.DefaultServiceFile)
	switch {
	case from.Service+settings.Service != "" || from.Image == "" || !errors.Is(err, os.ErrNotExist):
		return false, nil
	case existing == nil || existing.Live == nil:
		return len(s.domains) > 0 || from.Port != 0, nil
	}
	version := existing.Live.Version
	if version == "" { // The environment is stopped.
		history, err := shell.Call2(ctx, s.App, (*client.Client).Rollouts, s.environment, client.Page{})
		i := slices.IndexFunc(history.Rollouts, func(r model.Rollout) bool { return r.State == model.Live && r.Version != "" })
		if i < 0 {
			return false, err
		}
		version = history.Rollouts[i].Version
	}
	live, err := shell.Call2(ctx, s.App, (*client.Client).Release, s.project, version)
	if refusedAs(err, access.ErrNotFound) {
		return false, nil
	}
	return releasefiles.HasGeneratedService(live), err
}
