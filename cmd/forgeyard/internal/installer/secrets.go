// Stored secrets: the first key of an older fleet, trust for the folder's trusted agents, and the rotation of the key.

package installer

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
)

// SecretsActive returns nil if the fleet can store secrets, and cluster.ErrFeature if its feature version is too low.
func (in Installer) SecretsActive(ctx context.Context) error {
	versions, err := call(ctx, in, in.Hosts, (*client.Client).Versions)
	if err == nil && versions.Active < fsm.Feature4 {
		err = cluster.ErrFeature.Because("stored secrets need feature version %d, and %d is active", fsm.Feature4, versions.Active).
			Hinted("run forgeyard fleet upgrade, and then forgeyard cluster activate")
	}
	return err
}

// OfferSecrets adds a key and a trusted agent to the folder of an earlier release, once the fleet supports stored secrets. It
// adds no second key to a fleet that already has one or whose secrets need one. If the fleet does not answer, the next command
// asks again.
func (in Installer) OfferSecrets(ctx context.Context) error {
	if in.SecretKeys().Exist() || in.SecretsActive(ctx) != nil {
		return nil
	}
	for _, host := range in.Hosts {
		if doc, err := call(ctx, in, []string{host}, (*client.Client).SecretKeys); err != nil || len(doc.Keys) > 0 || doc.Problem != "" {
			return nil
		}
	}
	in.Note("writing %s, the key of stored secrets; keep a backup of it", in.SecretKeys().File())
	return in.SecretKeys().Enable()
}

// foreignKeys returns the reason why installing the folder would destroy keys on a host, or "" if it would not.
func (in Installer) foreignKeys(h HostPlan) string {
	if in.SecretKeys().MayReplace(cmp.Or(h.state.files[setup.SecretKeysPath], h.state.recorded[setup.SecretKeysPath])) {
		return ""
	}
	return "it has keys for secrets that did not come from this folder, which may be an old copy; copy its " + setup.SecretKeysPath + " to " + in.SecretKeys().File()
}

// keepKeys refuses to destroy keys, also with --overwrite.
func (in Installer) keepKeys(p Plan) error {
	for _, h := range p.Hosts {
		if problem := in.foreignKeys(h); problem != "" {
			return errBlocked.Because("no machine was changed: %s: %s", h.Host, problem)
		}
	}
	return nil
}

func (in Installer) setTrust(ctx context.Context, host string, trusted bool) error {
	_, err := call(ctx, in, in.Hosts, func(c *client.Client, ctx context.Context) (secret.Trust, error) {
		return c.TrustAgent(ctx, setup.TrustedAgent.ID(host), secret.TrustRequest{Trusted: trusted})
	})
	return err
}

// trustAgents marks the plan's trusted agents as trusted. That happens before they start, so they never run an untrusted job.
func (in Installer) trustAgents(ctx context.Context, p Plan) error {
	for _, h := range in.inOrder(ctx, p, setup.TrustedAgent) {
		if agent, err := call1(ctx, in, (*client.Client).Agent, setup.TrustedAgent.ID(h.Host)); err == nil && agent.Trusted {
			continue
		}
		if err := in.SecretsActive(ctx); errors.Is(err, cluster.ErrFeature) {
			in.Note("%s: its second agent is not trusted yet; repeat this command after forgeyard cluster activate", h.Host)
		} else if err := cmp.Or(err, in.setTrust(ctx, h.Host, true)); err != nil {
			return err
		}
	}
	return nil
}

// RotateSecretKey gives every daemon a new key, makes it the first, and encrypts all secrets again. The old keys stay,
// for old backups. No daemon restarts, and a rotation that was interrupted goes on with the same key.
func (in Installer) RotateSecretKey(ctx context.Context) (secret.Keys, error) {
	if err := in.SecretsActive(ctx); err != nil {
		return secret.Keys{}, err
	}
	if !in.SecretKeys().Exist() {
		return secret.Keys{}, errBlocked.Because("the folder has no %s", in.SecretKeys().File()).
			Hinted("restore it from your backup; a fleet without a key gets one from forgeyard fleet apply")
	}
	unlock, err := in.lock(ctx)
	if err != nil {
		return secret.Keys{}, err
	}
	defer unlock()
	p, err := in.Plan(ctx, in.Hosts, true)
	if err := cmp.Or(err, p.refusal(), in.keepKeys(p)); err != nil {
		return secret.Keys{}, err
	}
	id, err := in.SecretKeys().AddNext()
	if err == nil {
		err = in.spreadKeys(ctx, p, "has the new key", func(k secret.Key) bool { return k.ID == id && k.Held })
	}
	if err == nil {
		err = in.SecretKeys().PreferNext()
	}
	if err == nil {
		err = in.spreadKeys(ctx, p, "encrypts with the new key", func(k secret.Key) bool { return k.ID == id && k.Encrypts })
	}
	if err != nil {
		return secret.Keys{}, err
	}
	var keys secret.Keys
	err = poll(ctx, readyWithin, func() (final bool, err error) { // a call that times out has moved some
		keys, err = call1(ctx, in, (*client.Client).EncryptSecrets, id)
		var refused *client.Error
		return errors.As(err, &refused) && refused.Status/100 == 4, err
	})
	if err != nil {
		return keys, err
	}
	return keys, in.SecretKeys().EndRotation()
}

// spreadKeys installs the folder's keys, and asks each daemon to confirm that it has them.
func (in Installer) spreadKeys(ctx context.Context, p Plan, state string, confirms func(secret.Key) bool) error {
	for _, h := range p.Hosts {
		if err := in.push(ctx, h, "--secret-keys"); err != nil {
			return err
		}
		doc, err := call(ctx, in, []string{h.Host}, (*client.Client).SecretKeys)
		if err != nil {
			return errHost.Wrap(err, "%s does not say which keys it has", h.Host).Hinted("every daemon must run; then repeat the command")
		}
		if !slices.ContainsFunc(doc.Keys, confirms) {
			return errHost.Because("the daemon on %s does not use %s", h.Host, setup.SecretKeysPath).
				Hinted("take secrets.keys out of settings.ron, or rotate those keys by hand")
		}
		in.Note("%s: %s", h.Host, state)
	}
	return nil
}
