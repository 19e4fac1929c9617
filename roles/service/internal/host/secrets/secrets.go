// Package secrets keeps the secret values of an environment's instances. They are on disk, where only the keeper can
// read them, because a host must boot without the fleet.
package secrets

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/masking"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

var instanceID = lazyregexp.New(`^[0-9A-Z]{26}$`)

// Files is the folder in which an operator writes secrets by hand, as PROJECT/NAME/SECRET.
type Files string

// missingFile is the error for a secret whose file does not exist on the host.
type missingFile struct{ error }

// Read returns the value of an environment's secret from a file that the operator has put on this host.
func (f Files) Read(environment, name string) (string, error) {
	if !runs.ValidSecretName(name) {
		return "", fmt.Errorf("%q is not a valid name for a secret", name)
	}
	file := filepath.Join(string(f), environment, name)
	value, err := masking.Read(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", missingFile{fmt.Errorf("%s store it with forgeyard secret set %s --env %s, or write it to %s", wire.NoSecret(name), name, environment, file)}
	case err != nil:
		return "", fmt.Errorf("the secret %s cannot be used: %w", name, err)
	}
	return value, nil
}

// ReadOr returns a secret's value from the operator's file on this host. If the file is missing, it
// falls back to the argument `stored`, provided that is not empty.
func (f Files) ReadOr(environment, name, stored string) (string, error) {
	value, err := f.Read(environment, name)
	if stored != "" && errors.As(err, new(missingFile)) {
		return stored, nil
	}
	return value, err
}

// Daemon is the interface through which a host fetches stored secrets from a daemon.
type Daemon interface {
	Secrets(ctx context.Context, environment, instance string) (map[string]string, error)
}

// Store holds the secrets of one environment. One goroutine calls Prune; the other methods are safe for concurrent use.
type Store struct {
	Environment string
	Folder      folder.Folder
	Files       Files
	Daemon      Daemon
	Logger      *slog.Logger

	pruned bool
	kept   []string // the instances whose secrets survived the last pruning
}

// Values returns the secret values to pass to a revision's commands. A secret file that an operator
// has placed on the host takes precedence over the value stored in the fleet.
func (s *Store) Values(rev model.Revision) (map[string]string, error) {
	stored, unread := s.read(rev.Stored.Instance)
	values := map[string]string{}
	for _, name := range rev.Service.Secrets {
		value, err := s.Files.Read(s.Environment, name)
		if _, named := rev.Stored.Versions[name]; named && errors.As(err, new(missingFile)) {
			if value, err = stored[name], unread; err == nil && value == "" {
				err = fmt.Errorf("the fleet no longer has the value of the secret %s that this instance uses; "+
					"set the secret again, and restart the environment", name)
			}
		}
		if err != nil {
			return nil, err
		}
		values[name] = value
	}
	return values, nil
}

func (s *Store) read(instance string) (values map[string]string, err error) {
	if !instanceID.MatchString(instance) {
		return nil, fs.ErrNotExist
	}
	text, err := os.ReadFile(s.Folder.Secrets(instance))
	if err == nil && json.Unmarshal(text, &values) != nil { // Do not pass on the JSON decoder's error, because it could quote a secret value.
		err = fmt.Errorf("%s is damaged; restart the environment", s.Folder.Secrets(instance))
	}
	return values, err
}

// Fetch stores an instance's secrets on the host, unless the host has them. It retries until ctx ends, or until the
// daemon refuses permanently.
func (s *Store) Fetch(ctx context.Context, stored model.StoredSecrets) error {
	if _, err := s.read(stored.Instance); err == nil || len(stored.Versions) == 0 {
		return nil
	} else if !instanceID.MatchString(stored.Instance) {
		return fmt.Errorf("%q is not the id of an instance", stored.Instance)
	}
	for pause := (backoff.Pause{First: 25 * time.Millisecond, Limit: 5 * time.Second}); ; {
		switch values, err := s.Daemon.Secrets(ctx, s.Environment, stored.Instance); {
		case err == nil:
			return s.write(stored.Instance, values)
		case uplink.IsPermanent(err):
			return fmt.Errorf("the environment's stored secrets cannot be fetched: %w", err)
		}
		if err := pause.Sleep(ctx); err != nil {
			return err
		}
	}
}

func (s *Store) write(instance string, values map[string]string) error {
	text, _ := json.Marshal(values) // Encoding strings cannot fail.
	return errors.Join(
		s.Folder.Create(), os.MkdirAll(s.Folder.Secrets(), 0o700), atomicfile.SyncDir(string(s.Folder)),
		atomicfile.Write(s.Folder.Secrets(instance), text, 0o600),
	)
}

// Prune deletes the secrets of all instances but those in keep.
func (s *Store) Prune(keep []string) {
	keep = slices.Sorted(slices.Values(keep))
	if s.pruned && slices.Equal(keep, s.kept) {
		return
	}
	s.pruned, s.kept = true, keep
	entries, _ := os.ReadDir(s.Folder.Secrets()) // A missing folder counts as empty.
	for _, entry := range entries {
		if slices.Contains(keep, entry.Name()) {
			continue
		}
		if err := os.Remove(s.Folder.Secrets(entry.Name())); err != nil {
			s.Logger.Warn("cannot delete the secrets of an old instance", "err", err)
		}
	}
}
