// This file lets `config check` verify the files and secrets that a starting daemon would read.

package cli

import (
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// startFaults reads the files and secrets that the configuration refers to, and returns the errors that a daemon would hit
// at startup. It connects to nothing and writes nothing.
func startFaults(cfg config.Config, now time.Time) (faults config.Errors) {
	check := func(path string, err error) {
		if err != nil {
			faults = append(faults, &config.Error{
				Code: config.CodeInvalid, Path: path, Err: fmt.Errorf("%s: %w", path, err),
				Hint: "a daemon would not start with this; to check a file that is meant for another machine, add --syntax-only",
			})
		}
	}
	if info, err := os.Stat(cfg.DataDir); err == nil && !info.IsDir() {
		check("data_dir", fmt.Errorf("%s is not a directory", cfg.DataDir))
	}
	check("cluster.tls", identityFault(cfg, now))
	if !cfg.API.Cert.IsZero() {
		_, err := textfile.ReadKeyPair(cfg.API.Cert.Name, cfg.API.Key.Name)
		check("api.cert", err)
	}
	if keys := cfg.API.Tokens.Keys; len(keys) > 0 {
		_, err := token.OpenKeys(keys, func() time.Time { return now }, slog.New(slog.DiscardHandler))
		check("api.tokens.keys", err)
	}
	dsns := cfg.Postgres.Settings()
	if cfg.Postgres.Direct == cfg.Postgres.App {
		delete(dsns, "postgres.direct")
	}
	for _, path := range slices.Sorted(maps.Keys(dsns)) {
		dsn, err := dsns[path].Read()
		if err == nil && dsn != "" {
			err = store.CheckDSN(dsn)
		}
		check(path, err)
	}
	secret := func(path string, ref config.SecretRef) {
		if !ref.IsZero() {
			_, err := ref.Read()
			check(path, err)
		}
	}
	for _, p := range cfg.Release.Publishers {
		secret("release.publishers", p.AccessKey)
		secret("release.publishers", p.SecretKey)
		_, err := checkWebhookSecret(p)
		check("release.publishers", err)
	}
	for _, r := range cfg.Notify.Receivers {
		secret("notify.receivers", r.URLFrom)
		secret("notify.receivers", r.Secret)
	}
	secret("notify.heartbeat", cfg.Notify.Heartbeat)
	secret("api.oidc.client_secret", cfg.API.OIDC.ClientSecret)
	secret("api.oidc.ca", cfg.API.OIDC.CA)
	for _, f := range cfg.Source.Forges {
		for _, ref := range []config.SecretRef{f.Token, f.AppKey, f.Secret} {
			secret("source.forges", ref)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(cfg.Deploy.HookKeys)) {
		secret("deploy.hook_keys", cfg.Deploy.HookKeys[name])
	}
	return faults
}

func identityFault(cfg config.Config, now time.Time) error {
	files := cfg.Cluster.TLS
	if _, err := os.Stat(files.Cert.Name); err != nil && cfg.Cluster.Mode == config.Standalone && !cfg.API.TLS {
		return nil // a standalone daemon needs a certificate only to serve agents
	}
	id, err := pki.Load(files.Cert.Name, files.Key.Name, files.CA.Name)
	if err != nil {
		return err
	}
	if err := id.Usable(pki.KindNode, now); err != nil {
		return err
	}
	node, _ := id.Subject().NodeID() // The error is ignored, because Usable has checked that this is a node's certificate.
	return config.CheckIdentity(cfg.IdentityDir(), config.NodeState{Cluster: id.Subject().Cluster, Node: node})
}

// startWarnings returns the warnings about secrets that a daemon would log at startup.
func startWarnings(cfg config.Config) (warnings []string) {
	for _, p := range cfg.Release.Publishers {
		if warning, _ := checkWebhookSecret(p); warning != "" { // The error is ignored here, because startFaults reports it.
			warnings = append(warnings, "webhook "+p.Name+": "+warning)
		}
	}
	return warnings
}

func checkWebhookSecret(p config.Publisher) (warning string, err error) {
	if p.Kind != config.WebhookPublisher {
		return "", nil
	}
	text, err := p.Secret.Read()
	if err == nil {
		warning, err = model.CheckWebhookSecret(strings.TrimSpace(string(userinput.Text(text))))
	}
	if err != nil {
		return "", fmt.Errorf("webhook %s: %w", p.Name, err)
	}
	return warning, nil
}
