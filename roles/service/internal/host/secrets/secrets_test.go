// This file tests fetching, reading and deleting the secrets of instances.

package secrets

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// daemon is a fake daemon that fails with each of its errors in turn, and then returns its secret values.
type daemon struct {
	errors []error
	values map[string]string
}

func (d *daemon) Secrets(context.Context, string, string) (map[string]string, error) {
	if len(d.errors) == 0 {
		return d.values, nil
	}
	err := d.errors[0]
	d.errors = d.errors[1:]
	return nil, err
}

func TestInstanceSecretsComeFromFilesOrTheFleet(t *testing.T) {
	stored := map[string]string{"TOKEN": "stored"}
	for name, c := range map[string]struct {
		daemon      daemon
		file        string
		want, fails string
	}{
		"stored":                   {daemon: daemon{values: stored}, want: "stored"},
		"the operator's file wins": {daemon: daemon{values: stored}, file: "by hand", want: "by hand"},
		"after an outage":          {daemon: daemon{[]error{uplink.ErrLost, uplink.Refusal{Temporary: true}}, stored}, want: "stored"},
		"refused":                  {daemon: daemon{[]error{uplink.Refusal{Reason: "no order"}}, stored}, fails: "cannot be fetched: no order"},
		"the value is gone":        {daemon: daemon{values: map[string]string{}}, fails: "no longer has the value of the secret TOKEN"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				files := t.TempDir()
				s := &Store{Environment: "shop/prod", Folder: folder.Folder(t.TempDir()), Files: Files(files), Daemon: &c.daemon, Logger: slog.Default()}
				if c.file != "" {
					require.NoError(t, os.MkdirAll(filepath.Join(files, "shop/prod"), 0o700))
					require.NoError(t, os.WriteFile(filepath.Join(files, "shop/prod/TOKEN"), []byte(c.file), 0o600))
				}
				rev := model.Revision{Service: model.Service{Secrets: []string{"TOKEN"}}}
				rev.Stored = model.StoredSecrets{Instance: strings.Repeat("A", 26), Versions: map[string]int64{"TOKEN": 1}}
				var values map[string]string
				err := s.Fetch(t.Context(), rev.Stored)
				if err == nil {
					values, err = s.Values(rev)
				}
				if c.fails != "" {
					require.ErrorContains(t, err, c.fails)
					return
				}
				require.NoError(t, err)
				require.Equal(t, map[string]string{"TOKEN": c.want}, values)
				s.Prune([]string{rev.Stored.Instance})
				require.FileExists(t, s.Folder.Secrets(rev.Stored.Instance))
				s.Prune(nil)
				require.NoFileExists(t, s.Folder.Secrets(rev.Stored.Instance))
			})
		})
	}
}
