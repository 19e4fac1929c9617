// The release module: the ReleaseCoordinator, its routes, and the publishers of the configuration.

package daemon

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

func (d *Daemon) releaseModule(context.Context) (Module, error) {
	destinations, err := d.destinations()
	if err != nil {
		return Module{}, err
	}
	h := d.host()
	parts, err := release.New(release.Config{
		Destinations: destinations, Store: h.Store, Cluster: h.Coordination, Blobs: h.Blobs, Bus: h.Bus, Logger: h.Logger, Now: h.Now,
		Runnable: slices.Contains(d.cfg.Roles, fsm.ReleaseCoordinator), Admit: d.admitPromotion,
	})
	d.releases = parts.Automation
	return Module{Name: "release", Role: &parts.Role, Routes: parts.Routes, Collectors: parts.Collectors}, err
}

// destinations returns the embedder's publishers and those of the configuration.
func (d *Daemon) destinations() (release.Destinations, error) {
	all := release.Destinations{Publishers: map[string]model.Publisher{}, Notifiers: map[string]model.Notifier{}}
	maps.Copy(all.Publishers, d.out.Release.Publishers)
	maps.Copy(all.Notifiers, d.out.Release.Notifiers)
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, IdleConnTimeout: 30 * time.Second, DisableCompression: true}
	d.onStop("the publishers", func(context.Context) error {
		transport.CloseIdleConnections()
		return nil
	})
	for _, p := range d.cfg.Release.Publishers {
		if err := d.addDestination(all, p, transport); err != nil {
			return all, &config.Error{
				Code: config.CodeInvalid, Path: "release.publishers", Err: fmt.Errorf("release.publishers: %s: %w", p.Name, err),
				Hint: "correct that publisher, or provide its secret",
			}
		}
	}
	return all, nil
}

func (d *Daemon) addDestination(all release.Destinations, p config.Publisher, transport http.RoundTripper) (err error) {
	if all.Publishers[p.Name] != nil || all.Notifiers[p.Name] != nil {
		return fmt.Errorf("the program has a publisher of this name already")
	}
	var keys artifact.Credentials
	var secret string
	for value, ref := range map[*string]config.SecretRef{&keys.AccessKey: p.AccessKey, &keys.SecretKey: p.SecretKey, &secret: p.Secret} {
		if ref.IsZero() {
			continue
		}
		text, err := ref.Read()
		if err != nil {
			return err
		}
		*value = strings.TrimSpace(string(userinput.Text(text)))
	}
	switch p.Kind {
	case config.DirectoryPublisher:
		all.Publishers[p.Name] = release.Directory(p.Path)
	case config.S3Publisher:
		all.Publishers[p.Name], err = release.S3(p.URL, keys, transport)
	case config.WebhookPublisher:
		all.Notifiers[p.Name], err = release.Webhook(p.URL, p.StatusURL, secret, transport)
		if warning, _ := model.CheckWebhookSecret(secret); warning != "" { // Webhook has returned its error
			warning = "webhook " + p.Name + ": " + warning
			d.log.Warn(warning)
			d.out.ConfigWarnings = append(slices.Clip(d.out.ConfigWarnings), warning)
		}
	}
	return err
}
