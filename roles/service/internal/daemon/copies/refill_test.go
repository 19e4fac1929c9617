// This file tests the steps of a refill, and on which hosts a staging copy runs.

package copies

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// staging returns a request for two copies, whose originals run without backups, among the hosts a and b.
func staging() (r Refill, byName map[string]*record.Environment) {
	r.Copies = []model.RefilledCopy{
		{Name: "db/staging", StoredSecrets: []string{model.PostgresPassword}}, {Name: "shop/staging"},
	}
	byName = map[string]*record.Environment{}
	for _, project := range []string{"db", "shop"} {
		live := &record.Rollout{Action: model.Deploy}
		original := &record.Environment{Name: project + "/production", Live: live, Served: live}
		own := &record.Environment{Name: project + "/staging"}
		own.Settings.CopyOf, own.Settings.Hosts = original.Name, []string{"web"}
		byName[original.Name], byName[own.Name] = original, own
		r.Fleet.Environments = append(r.Fleet.Environments, original, own)
	}
	for _, name := range []string{"a", "b"} {
		r.Fleet.Hosts = append(r.Fleet.Hosts, model.Host{Name: name, Present: true, Labels: []string{"web"}})
	}
	return r, byName
}

func homes(t *testing.T, r Refill) string {
	steps, err := r.Steps()
	require.NoError(t, err)
	placed := map[string]string{}
	for _, s := range steps {
		if s.Kind == Place {
			placed[s.Environment] = s.Host
		}
	}
	return fmt.Sprintf("%q %q", placed["db/staging"], placed["shop/staging"])
}

func TestCopyRunsBesideTheCopyOfItsExternalDatabase(t *testing.T) {
	r, e := staging()
	e["db/production"].Home.Host = "b"
	require.Equal(t, `"b" ""`, homes(t, r))

	e["db/production"].Home.Host = ""
	e["db/production"].Settings.External, e["db/production"].Live.Revision.External = &model.External{},
		&model.External{}
	require.Equal(t, `"a" "a"`, homes(t, r))
	r.Host = "b"
	require.Equal(t, `"b" "b"`, homes(t, r), "the first takes the host to which its domain leads")

	withVolume := &record.Rollout{}
	withVolume.Revision.Service.Volumes = map[string]string{"files": "/files"}
	e["db/staging"].Home.Host, e["db/staging"].Served, e["shop/staging"].Home.Host = "b", withVolume, "a"
	require.Equal(t, `"b" "b"`, homes(t, r), "it follows a database that has moved")
	e["shop/staging"].Served = withVolume
	require.Equal(t, `"b" "a"`, homes(t, r), "its own files stay where they are")
	e["shop/staging"].Home.Host, e["shop/staging"].Settings.Home = "", new(false)
	require.Equal(t, `"b" ""`, homes(t, r))
}

func TestRefillIsRefusedWithoutTheBackupsThatItNeeds(t *testing.T) {
	r, e := staging()
	e["db/production"].Settings.Backup = &model.Backup{}
	_, err := r.Steps()
	require.ErrorContains(t, err, "has not backed up db/production yet")

	r, e = staging()
	r.Copies[0].StoredSecrets, r.WithRedis = []string{model.RedisPassword}, true
	_, err = r.Steps()
	require.ErrorContains(t, err, "--with-redis")
	e["db/production"].Live.Action = model.Stop
	_, err = r.Steps()
	require.ErrorContains(t, err, "db/production runs no version")
}
