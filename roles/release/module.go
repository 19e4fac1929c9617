// This file implements the daemon module: the ReleaseCoordinator, its routes, and the publishers of the configuration.

package release

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/release/internal/notify"
	"github.com/forgeyard/forgeyard/roles/release/internal/publish"
	"github.com/forgeyard/forgeyard/roles/release/internal/shipment"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// ModuleConfig holds the module's settings and the dependencies that the daemon does not provide.
type ModuleConfig struct {
	Configured  []config.Publisher
	Receivers   []config.Receiver                                                // the receivers of notifications
	PublicURL   string                                                           // the base URL of links in notifications
	ToReceivers http.RoundTripper                                                // the transport for notifications; nil uses the real network
	Own         Destinations                                                     // the destinations that an embedding program adds
	Runnable    bool                                                             // whether this daemon is configured to run the role
	Admit       func(context.Context, model.Intent) (revision string, err error) // see Config.Admit
	Warn        func(string)                                                     // receives warnings about the configuration
	Retention   time.Duration                                                    // see Config.Retention

	Doctor    diagnosis.AlarmSource // if nil, the fleet's own failures are not reported
	Heartbeat config.SecretRef      // the URL that is called each minute; may be zero
}

// ShipmentCheck returns the function with which the module of services checks a shipment that goes through no channel.
func ShipmentCheck(host module.Host) func(ctx context.Context, s service.Shipment, version string) error {
	return func(ctx context.Context, s service.Shipment, version string) error {
		return shipment.Check(ctx, host.Store, s, "", version)
	}
}

// Module opens the publishers, and creates the role and its routes.
func Module(host module.Host, cfg ModuleConfig) (module.Module, Automation, error) {
	all := Destinations{Publishers: map[string]model.Publisher{}, Notifiers: map[string]model.Notifier{}}
	maps.Copy(all.Publishers, cfg.Own.Publishers)
	maps.Copy(all.Notifiers, cfg.Own.Notifiers)
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, IdleConnTimeout: 30 * time.Second, DisableCompression: true}
	for _, p := range cfg.Configured {
		if err := all.add(p, transport, cfg.Warn); err != nil {
			return module.Module{}, Automation{}, &config.Error{
				Code: config.CodeInvalid, Path: "release.publishers", Err: fmt.Errorf("release.publishers: %s: %w", p.Name, err),
				Hint: "correct that publisher, or provide its secret",
			}
		}
	}
	notifier := notify.Notifier{Store: host.Store, PublicURL: strings.TrimSuffix(cfg.PublicURL, "/"), Logger: host.Logger}
	for _, r := range cfg.Receivers {
		receiver, err := notify.Open(r, cmp.Or[http.RoundTripper](cfg.ToReceivers, transport))
		if err != nil {
			return module.Module{}, Automation{}, &config.Error{
				Code: config.CodeInvalid, Path: "notify.receivers", Err: fmt.Errorf("notify.receivers: %s: %w", r.Name, err),
				Hint: "correct that receiver, or provide its secret",
			}
		}
		notifier.Receivers = append(notifier.Receivers, receiver)
	}
	loops, services, err := cfg.fleetReports(host, notifier, transport)
	if err != nil {
		return module.Module{}, Automation{}, err
	}
	parts, err := New(Config{
		Destinations: all, Store: host.Store, Cluster: host.Coordination, Blobs: host.Blobs, Bus: host.Bus, Logger: host.Logger, Now: host.Now,
		Runnable: cfg.Runnable, Admit: cfg.Admit, Retention: cfg.Retention,
	})
	parts.Role.Loops = append(append(parts.Role.Loops, notifier.Loop()), loops...)
	return module.Module{
		Name: "release", Role: &parts.Role, Routes: append(parts.Routes, notifier.Routes()...), Findings: notifier.Findings, Collectors: parts.Collectors,
		Services: services, Close: func(context.Context) error { transport.CloseIdleConnections(); return nil },
	}, parts.Automation, err
}

// fleetReports returns the background loops and services that send notifications about the fleet's
// health. It returns none if neither a notification receiver nor a heartbeat URL is configured.
func (cfg ModuleConfig) fleetReports(host module.Host, n notify.Notifier, network http.RoundTripper) (loops []actors.Loop, services []actors.Service, _ error) {
	fleet := notify.Fleet{Host: host, Doctor: cfg.Doctor, PublicURL: n.PublicURL}
	for _, r := range n.Receivers {
		if cfg.Doctor != nil && r.WantsFleet() {
			services = append(services, fleet.OutageService(r))
		}
	}
	// With several receivers, run the health checks even if none subscribes to fleet alerts. The checks
	// are what tells the other receivers that one is failing.
	if cfg.Doctor != nil && (len(services) > 0 || len(n.Receivers) > 1) {
		loops = []actors.Loop{fleet.Loop()}
	}
	if cfg.Heartbeat.IsZero() {
		return loops, services, nil
	}
	heartbeat, err := n.Heartbeat(host, cfg.Heartbeat, cmp.Or(cfg.ToReceivers, network))
	if err != nil {
		return nil, nil, &config.Error{
			Code: config.CodeInvalid, Path: "notify.heartbeat", Err: fmt.Errorf("notify.heartbeat: %w", err), Hint: "put the URL of your monitor there",
		}
	}
	return loops, append(services, heartbeat), nil
}

func (all Destinations) add(p config.Publisher, transport http.RoundTripper, warn func(string)) (err error) {
	if all.Publishers[p.Name] != nil || all.Notifiers[p.Name] != nil {
		return fmt.Errorf("the embedding program already defines a publisher with this name")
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
		all.Publishers[p.Name] = Directory(p.Path)
	case config.S3Publisher:
		all.Publishers[p.Name], err = S3(p.URL, keys, transport)
	case config.WebhookPublisher:
		all.Notifiers[p.Name], err = publish.NewWebhook(p.URL, p.StatusURL, secret, transport)
		if warning, _ := model.CheckWebhookSecret(secret); warning != "" { // Ignore the error, which the function Webhook has already reported.
			warn("webhook " + p.Name + ": " + warning)
		}
	}
	return err
}
