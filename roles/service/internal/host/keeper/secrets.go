// The stored secrets of instances. They are on disk for the keeper alone, because a host must boot without the fleet.

package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// maxStoredSecrets limits an instance's secrets as JSON, in bytes.
const maxStoredSecrets = 32 << 20

var instanceID = regexp.MustCompile(`^[0-9A-Z]{26}$`)

// The file's name is the instance, and no version: after a restore, a version's number may come to mean another value.
func (f folder) secrets(instance ...string) string {
	return f.path("secrets", filepath.Join(instance...))
}

// readSecrets returns the values that a revision's commands get. A file of the operator wins over a stored value.
func (e *environment) readSecrets(rev model.Revision) (map[string]string, error) {
	stored, unread := e.readStored(rev.Stored)
	values := map[string]string{}
	for _, name := range rev.Service.Secrets {
		value, err := e.readSecretFile(e.name, name)
		if _, named := rev.Stored.Versions[name]; named && errors.As(err, new(noSecretFile)) {
			if value, err = stored[name], unread; err == nil && value == "" {
				err = fmt.Errorf("the fleet no longer has the value of %s for this instance; set it, and restart the environment", name)
			}
		}
		if err != nil {
			return nil, err
		}
		values[name] = value
	}
	return values, nil
}

// noSecretFile says that the operator has no file of a name.
type noSecretFile struct{ error }

func (e *environment) readStored(s model.StoredSecrets) (values map[string]string, err error) {
	if !instanceID.MatchString(s.Instance) {
		return nil, fs.ErrNotExist
	}
	text, err := os.ReadFile(e.folder.secrets(s.Instance))
	if err == nil && json.Unmarshal(text, &values) != nil { // the decoder's error could quote a value
		err = fmt.Errorf("%s is damaged; restart the environment", e.folder.secrets(s.Instance))
	}
	return values, err
}

// stageSecrets fetches an instance's stored secrets, unless the host has them. It retries until ctx ends, unless the
// daemon refuses for good.
func (e *environment) stageSecrets(ctx context.Context, s model.StoredSecrets) error {
	if _, err := e.readStored(s); err == nil || len(s.Versions) == 0 {
		return nil
	} else if !instanceID.MatchString(s.Instance) {
		return fmt.Errorf("%q is not the id of an instance", s.Instance)
	}
	for pause := (backoff.Pause{First: 25 * time.Millisecond, Limit: 5 * time.Second}); ; {
		if d, err := e.link.Fetch(ctx, wire.FetchSecrets(e.name, s.Instance)); err == nil {
			stop := context.AfterFunc(ctx, func() { _ = d.Conn.Close() })
			_ = d.Conn.SetReadDeadline(time.Now().Add(uplink.Stall))        // if it is closed, Read says so
			text, _ := io.ReadAll(io.LimitReader(d.Conn, maxStoredSecrets)) // a text that broke off is not valid
			stop()
			_ = d.Conn.Close()
			switch {
			case d.Answer.Error != "" && !d.Answer.Retry:
				return fmt.Errorf("its stored secrets cannot be fetched: %s", d.Answer.Error)
			case json.Valid(text):
				return errors.Join(e.folder.create(), os.MkdirAll(e.folder.secrets(), 0o700), atomicfile.SyncDir(string(e.folder)), atomicfile.Write(e.folder.secrets(s.Instance), text, 0o600))
			}
		}
		if err := pause.Sleep(ctx); err != nil {
			return err
		}
	}
}

// pruneSecrets deletes the secrets of the instances that the host neither runs nor could start by itself.
func (e *environment) pruneSecrets() {
	instances := []*wire.Instance{e.Base, e.order.Live.Instance}
	for _, u := range e.units {
		instances = append(instances, &u.Instance)
	}
	if e.watch != nil {
		instances = append(instances, e.watch.prior)
	}
	if r := e.order.Rollout; r != nil {
		instances = append(instances, &r.Candidate)
	}
	keep := []string{keptNothing}
	if e.Activated != nil {
		keep = append(keep, e.Activated.Stored.Instance)
	}
	for _, rev := range e.commandRevisions() {
		keep = append(keep, rev.Stored.Instance)
	}
	for _, i := range instances {
		if i != nil {
			keep = append(keep, i.ID)
		}
	}
	if slices.Sort(keep); slices.Equal(keep, e.keptSecrets) {
		return
	}
	e.keptSecrets = keep
	entries, _ := os.ReadDir(e.folder.secrets()) // it may not exist
	for _, entry := range entries {
		if slices.Contains(keep, entry.Name()) {
			continue
		}
		if err := os.Remove(e.folder.secrets(entry.Name())); err != nil {
			e.log.Warn("cannot delete the secrets of an old instance", "err", err)
		}
	}
}
