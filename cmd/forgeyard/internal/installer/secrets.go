// This file creates the first key for stored secrets in an older fleet, and rotates that key.

package installer

import (
	"context"
	"errors"
	"slices"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
)

// SecretsActive returns nil if the fleet can store secrets, and cluster.ErrFeature if its feature version is too low.
func (in Installer) SecretsActive(ctx context.Context) error {
	versions, err := call(ctx, in, in.Folder.Hosts, API.Versions)
	if err == nil && versions.Active < fsm.Feature4 {
		err = cluster.ErrFeature.Because("stored secrets need feature version %d, but only version %d is active", fsm.Feature4, versions.Active).
			Hinted("run forgeyard fleet upgrade, and then forgeyard cluster activate")
	}
	return err
}

// needsFirstKey reports whether the fleet needs its first encryption key for stored secrets. A fleet that was created
// by an older Forgeyard version does, once it supports stored secrets. The result is false if the fleet already has a
// key or encrypted secrets. It is also false if the fleet does not answer; the next command checks again.
func (in Installer) needsFirstKey(ctx context.Context) bool {
	if in.Folder.SecretKeys().Exist() || in.SecretsActive(ctx) != nil {
		return false
	}
	return !slices.ContainsFunc(in.Folder.Hosts, func(host string) bool {
		doc, err := call(ctx, in, []string{host}, API.SecretKeys)
		return err != nil || len(doc.Keys) > 0 || doc.Problem != ""
	})
}

// RotateSecretKey installs a new encryption key on every daemon, and re-encrypts all secrets with it. No daemon is restarted. The old keys
// are kept, so that old backups can still be decrypted. If a rotation was interrupted, calling it again resumes with the same new key.
func (in Installer) RotateSecretKey(ctx context.Context) (secret.Keys, error) {
	if err := in.SecretsActive(ctx); err != nil {
		return secret.Keys{}, err
	}
	if !in.Folder.SecretKeys().Exist() {
		return secret.Keys{}, plan.ErrBlocked.Because("the fleet folder has no %s", in.Folder.SecretKeys().File()).
			Hinted("restore it from your backup; a fleet without a key gets one from forgeyard fleet apply")
	}
	e := executor{in: in}
	err := e.carryOut(ctx, in.Folder.Hosts, plan.RotateKey)
	return e.rotation.result, err
}

// rotation holds the state shared by the steps of a key rotation.
type rotation struct {
	key       string // key is the new key's id.
	preferred bool
	result    secret.Keys
}

func (e *executor) rotate(ctx context.Context, s plan.Step) (err error) {
	keys := e.in.Folder.SecretKeys()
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
	err = poll(ctx, readyWithin, func() (final bool, err error) { // Retry after a timeout, because each call re-encrypts some more of the secrets.
		e.rotation.result, err = call1(ctx, e.in, API.EncryptSecrets, e.rotation.key)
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
	doc, err := call(ctx, e.in, []string{host}, API.SecretKeys)
	if err != nil {
		return errHost.Wrap(err, "the daemon on %s has not reported its encryption keys", host).
			Hinted("make sure that every daemon is running, and then repeat the command")
	}
	switch i := slices.IndexFunc(doc.Keys, func(k secret.Key) bool { return k.ID == e.rotation.key && k.Held }); {
	case i < 0, e.rotation.preferred && !doc.Keys[i].Encrypts:
		return errHost.Because("the daemon on %s does not use %s", host, setup.SecretKeysPath).
			Hinted("take secrets.keys out of settings.ron, or rotate those keys by hand")
	case e.rotation.preferred:
		e.in.Note("%s: the daemon now encrypts with the new key", host)
	default:
		e.in.Note("%s: the new key is installed", host)
	}
	return nil
}
