// Secrets: read for each attempt from the agent's disk, or fetched from its daemon.

package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/internal/masking"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func checkSecretsDir(dir string) error {
	if _, err := os.ReadDir(dir); err != nil {
		return fmt.Errorf("the directory of secrets cannot be read: %w", err)
	}
	return nil
}

// readSecrets returns the values of the named secrets.
func readSecrets(dir string, names []string) (map[string]string, error) {
	values := map[string]string{}
	for _, name := range names {
		if !model.ValidSecretName(name) {
			return nil, errors.New("the job names a secret with an invalid name")
		}
		value, err := "", fs.ErrNotExist
		if dir != "" {
			value, err = masking.Read(filepath.Join(dir, name))
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("this agent has no secret %s: add a file of that name to its --secrets-dir, "+
				"or give the job a label of the agents that have it", name)
		case err != nil:
			return nil, fmt.Errorf("the secret %s cannot be used: %w", name, err)
		}
		values[name] = value
	}
	return values, nil
}

// secretsOf returns the values of a job's secrets. They stay in memory. As on a host, a file wins over a stored value.
func (a *Agent) secretsOf(ctx context.Context, at *attempt, j job) (values map[string]string, err error) {
	if !j.StoredSecrets {
		return readSecrets(a.cfg.SecretsDir, j.Secrets)
	}
	err = a.withTransferTimeout(ctx, func(ctx context.Context) error {
		return a.retry(ctx, at, "waiting for its secrets", func() (err error) {
			values, err = a.fetchSecrets(ctx, at.offer.Lease)
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("its secrets cannot be fetched: %w", err)
	}
	for _, name := range j.Secrets {
		if _, err := os.Stat(filepath.Join(a.cfg.SecretsDir, name)); a.cfg.SecretsDir != "" && !errors.Is(err, fs.ErrNotExist) {
			file, err := readSecrets(a.cfg.SecretsDir, []string{name})
			if err != nil {
				return nil, err
			}
			values[name] = file[name]
		}
		if values[name] == "" {
			return nil, fmt.Errorf("the secret %s is not set; set it with: forgeyard secret set %[1]s --repo %s", name, j.env["FORGEYARD_REPO"])
		}
	}
	return values, nil
}

func (a *Agent) fetchSecrets(ctx context.Context, lease string) (map[string]string, error) {
	stream, _, err := a.openTransfer(ctx, wire.Transfer{Secrets: &wire.Secrets{Lease: lease}})
	if err != nil {
		return nil, err
	}
	defer stream.done()
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	for values := map[string]string{}; len(values) <= model.MaxSecrets; {
		f, err := stream.Receive(ctx)
		switch {
		case err != nil:
			return nil, err
		case f.End != nil:
			return values, nil
		case f.Secret != nil:
			values[f.Secret.Name] = string(f.Secret.Value)
		}
	}
	return nil, &finalError{errors.New("the daemon sends more secrets than a job can name")}
}
