// This file reads an attempt's secrets from the agent's disk, and merges them with those from its daemon.

package attempt

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/internal/masking"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// readSecrets returns the values of the named secrets.
func readSecrets(dir string, names []string) (map[string]string, error) {
	values := map[string]string{}
	for _, name := range names {
		if !model.ValidSecretName(name) {
			return nil, errors.New("the job requests a secret with an invalid name")
		}
		value, err := "", fs.ErrNotExist
		if dir != "" {
			value, err = masking.Read(filepath.Join(dir, name))
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("this agent has no secret %s: add a file of that name to its --secrets-dir, "+
				"or give the job a label that selects the agents with this secret", name)
		case err != nil:
			return nil, fmt.Errorf("the secret %s cannot be used: %w", name, err)
		}
		values[name] = value
	}
	return values, nil
}

// overrideSecrets replaces each named secret in values with the contents of the file of that name in
// dir, if there is one. Local files take precedence over the daemon's secrets on hosts too.
func overrideSecrets(values map[string]string, dir string, names []string, repo string) error {
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(dir, name)); dir != "" && !errors.Is(err, fs.ErrNotExist) {
			file, err := readSecrets(dir, []string{name})
			if err != nil {
				return err
			}
			values[name] = file[name]
		}
		if values[name] == "" {
			return fmt.Errorf("the secret %s is not set; set it with: forgeyard secret set %[1]s --repo %s", name, repo)
		}
	}
	return nil
}
