// This file creates the first key for stored secrets in an older fleet, and rotates that key.

package apply

import (
	"context"
	"errors"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
)

// needsFirstKey reports whether the fleet needs its first encryption key for stored secrets. A folder from before 0.4.0
// has none. The result is false if the fleet already has a key or encrypted secrets. It is also false if the fleet does
// not answer; the next command checks again.
func (c Command) needsFirstKey(ctx context.Context) bool {
	if c.Fleet.Folder.SecretKeys().Exist() {
		return false
	}
	return !slices.ContainsFunc(c.Fleet.Folder.Hosts, func(host string) bool {
		doc, err := installer.Call(ctx, c.Fleet, []string{host}, installer.API.SecretKeys)
		return err != nil || len(doc.Keys) > 0 || doc.Problem != ""
	})
}

// RotateSecretKey installs a new encryption key on every daemon, and re-encrypts all secrets with it. No daemon is restarted. The old keys
// are kept, so that old backups can still be decrypted. If a rotation was interrupted, calling it again resumes with the same new key.
func (c Command) RotateSecretKey(ctx context.Context) (secret.Keys, error) {
	if !c.Fleet.Folder.SecretKeys().Exist() {
		return secret.Keys{}, plan.ErrBlocked.Because("the fleet folder has no %s", c.Fleet.Folder.SecretKeys().File()).
			Hinted("restore it from your backup; a fleet without a key gets one from forgeyard fleet apply")
	}
	var r rotation
	err := c.run(ctx, request{hosts: c.Fleet.Folder.Hosts, plan: plan.RotateKey, rotation: &r})
	return r.result, err
}

// rotation holds the state shared by the steps of a key rotation.
type rotation struct {
	key       string // key is the new key's id.
	preferred bool
	result    secret.Keys
}

func (e *executor) rotate(ctx context.Context, s plan.Step) (err error) {
	keys := e.Fleet.Folder.SecretKeys()
	switch s.Kind {
	case plan.AddKey:
		e.rotation.key, err = keys.AddNext()
		return err
	case plan.PreferKey:
		e.rotation.preferred = true
		return keys.PreferNext()
	case plan.InstallKeys:
		return e.installKeys(ctx, s.Host)
	}
	// Retry after a timeout, because each call re-encrypts some more of the secrets.
	err = envops.Until(ctx, installer.ReadyWithin, installer.PollEvery, func() (final bool, err error) {
		e.rotation.result, err = installer.Call1(ctx, e.Fleet, installer.API.EncryptSecrets, e.rotation.key)
		var refused *client.Error
		return errors.As(err, &refused) && refused.Status/100 == 4, err
	})
	if err != nil {
		return err
	}
	return keys.EndRotation()
}

// installKeys copies the secret encryption keys from the fleet's folder to a machine, and checks that its daemon has them.
func (e *executor) installKeys(ctx context.Context, host string) error {
	if err := e.push(ctx, host, "--secret-keys"); err != nil {
		return err
	}
	doc, err := installer.Call(ctx, e.Fleet, []string{host}, installer.API.SecretKeys)
	if err != nil {
		return installer.ErrHost.Wrap(err, "the daemon on %s has not reported its encryption keys", host).
			Hinted("make sure that every daemon is running, and then repeat the command")
	}
	switch i := slices.IndexFunc(doc.Keys, func(k secret.Key) bool { return k.ID == e.rotation.key && k.Held }); {
	case i < 0, e.rotation.preferred && !doc.Keys[i].Encrypts:
		return installer.ErrHost.Because("the daemon on %s does not use %s", host, setup.SecretKeysPath).
			Hinted("take secrets.keys out of settings.ron, or rotate those keys by hand")
	case e.rotation.preferred:
		e.Fleet.Note("%s: the daemon now encrypts with the new key", host)
	default:
		e.Fleet.Note("%s: the new key is installed", host)
	}
	return nil
}
