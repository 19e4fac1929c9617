// Secrets: read from the agent's disk for each attempt.

package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/internal/secrets"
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
			value, err = secrets.Read(filepath.Join(dir, name))
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("this agent has no secret %s: add a file of that name to its --secrets-dir, or give the job a label of the agents that have it", name)
		case err != nil:
			return nil, fmt.Errorf("the secret %s cannot be used: %w", name, err)
		}
		values[name] = value
	}
	return values, nil
}
