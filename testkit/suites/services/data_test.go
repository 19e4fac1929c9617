// This file sets up a database on simulated hosts, and a client that remembers which of its writes were acknowledged.

package services

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
)

const (
	tcpWithVolumes = "run: [serve]\nprotocol: tcp\nvolumes: {rows: rows, dumps: dumps}\nhealth: {steady: 500ms}\ndrain: 1s\n"
	dumping        = tcpWithVolumes + "backup: {dump: [true, 'copy=rows:dumps'], load: [true, 'copy=dumps:rows', take=2s], volumes: dumps}"
)

func (w *world) giveLabel(h *hosttest.Host) model.Host {
	var answer model.Host
	w.via.Call(http.MethodPost, "/v1/hosts/"+h.Name+"/labels", model.LabelRequest{Add: []string{rollouts.Label}}, &answer)
	return answer
}

func (w *world) takeLabel(h *hosttest.Host) model.Host {
	var answer model.Host
	w.via.Call(http.MethodPost, "/v1/hosts/"+h.Name+"/labels", model.LabelRequest{Remove: []string{rollouts.Label}}, &answer)
	return answer
}

// startDatabase makes a service live on the first host alone.
func (w *world) startDatabase(service string) model.Rollout {
	w.takeLabel(w.Hosts[1])
	w.takeLabel(w.Hosts[2])
	r := w.try(service, model.Live)
	w.servedBy(w.Hosts[0])
	return r
}

// withBackup creates a backup repository for the environment, and returns a function that adds it to the settings.
// It turns the drills off, which would add tasks and pin snapshots. drill_test.go has the tests with them.
func (w *world) withBackup() func(*model.Settings) {
	w.writeSecretKey()
	w.storePassword("the right password")
	backup := &model.Backup{Repository: "rest:" + w.t.TempDir(), Cron: "0 * * * *", Secrets: []string{"RESTIC_PASSWORD"}}
	backup.Drill = new(false)
	change := func(s *model.Settings) { s.Backup = backup }
	w.set(change)
	w.runTask(model.BackupInitTask, model.CommandSucceeded)
	return change
}

func (w *world) storePassword(value string) {
	request := stored.SetRequest{Scope: stored.Scope{Environment: production}, Values: map[string]string{"RESTIC_PASSWORD": value}}
	w.via.Call(http.MethodPost, "/v1/secrets?replace_backup_keys=true", request, nil)
}

func (w *world) runTask(task string, state model.CommandState) (c model.Command) {
	w.t.Helper()
	w.via.Call(http.MethodPost, envPath+"/tasks/"+task+"/run", struct{}{}, &c)
	return w.commandEndsAs(c, state)
}

func (w *world) commandEndsAs(c model.Command, state model.CommandState) (now model.Command) {
	w.t.Helper()
	w.Await("the command ends", func() bool {
		w.via.Call(http.MethodGet, envPath+"/commands/"+c.ID, nil, &now)
		return now.State.Final()
	})
	require.Equal(w.t, state, now.State, now.Reason)
	return now
}

func (w *world) restore(in model.RestoreRequest) (r model.Rollout) {
	w.t.Helper()
	w.via.Call(http.MethodPost, envPath+"/restore", in, &r)
	return r
}

func (w *world) move(to *hosttest.Host) (r model.Rollout) {
	w.t.Helper()
	w.via.Call(http.MethodPost, envPath+"/move", model.MoveRequest{To: to.Name}, &r)
	return r
}

func (w *world) chooseHome(h *hosttest.Host) {
	w.via.Call(http.MethodPost, envPath+"/home", model.HomeRequest{Host: h.Name, OldHomeIsOff: true}, nil)
}

func (w *world) servers() []*hosttest.Host {
	return slices.DeleteFunc(slices.Clone(w.Hosts), func(h *hosttest.Host) bool { return !h.Serves(production) })
}

// servedBy waits until h is the only host that serves the environment, and the API reports h as up to date and healthy.
func (w *world) servedBy(h *hosttest.Host) {
	w.t.Helper()
	w.Await(h.Name+" alone serves", func() bool {
		return slices.Equal(w.servers(), []*hosttest.Host{h}) &&
			slices.ContainsFunc(w.environment().Hosts, func(s model.HostStatus) bool { return s.Name == h.Name && s.Present && s.Current && s.Healthy })
	})
}

func (w *world) dataNotes() string { return strings.Join(w.environment().Data.Notes, "\n") }

func environmentDir(h *hosttest.Host, elem ...string) string {
	return filepath.Join(h.Dir(), "environments", production, filepath.Join(elem...))
}

// rowsOn returns the rows in the volume that a host would serve, sorted.
func rowsOn(h *hosttest.Host) (rows []string) {
	entries, _ := os.ReadDir(environmentDir(h, "volumes/rows")) // The error is ignored, because the host may have no volume.
	for _, entry := range entries {
		rows = append(rows, entry.Name())
	}
	return rows
}

func (w *world) writeRow(h *hosttest.Host, row string) {
	require.NoError(w.t, os.WriteFile(environmentDir(h, "volumes/rows", row), nil, 0o600))
}

// client writes a row to every host that serves, several times a second.
type client struct {
	mu    sync.Mutex
	rows  []string // the rows that were acknowledged
	twice []string // the moments at which two hosts served
	stop  func()
}

func (w *world) startClient() *client {
	ctx, cancel := context.WithCancel(w.t.Context())
	var writing sync.WaitGroup
	c, hosts := &client{stop: func() { cancel(); writing.Wait() }}, slices.Clone(w.Hosts)
	w.t.Cleanup(c.stop)
	writing.Go(func() {
		// Use an odd interval, so that a write never coincides with a keeper's timer.
		for ; ctx.Err() == nil; <-time.After(397*time.Millisecond + time.Microsecond) {
			var serving []string
			for _, h := range hosts {
				row := fmt.Sprint(time.Now().UnixMilli(), "-", h.Name)
				if !h.Serves(production) || os.WriteFile(environmentDir(h, "volumes/rows", row), nil, 0o600) != nil {
					continue
				}
				c.mu.Lock()
				if serving, c.rows = append(serving, h.Name), append(c.rows, row); len(serving) > 1 {
					c.twice = append(c.twice, fmt.Sprint(time.Now(), serving))
				}
				c.mu.Unlock()
			}
		}
	})
	return c
}

// acknowledged returns the rows whose writes have been acknowledged so far. It fails the test if two hosts have ever served at once.
func (c *client) acknowledged(w *world) []string {
	w.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	require.Empty(w.t, c.twice, "two hosts served at once")
	return slices.Clone(c.rows)
}

// requireNoneLost waits for one more write, and fails unless a host has every acknowledged row.
func (c *client) requireNoneLost(w *world, on *hosttest.Host) {
	w.t.Helper()
	before := len(c.acknowledged(w))
	w.Await("a write is acknowledged", func() bool { return len(c.acknowledged(w)) > before })
	rows := c.acknowledged(w)
	require.Subset(w.t, rowsOn(on), rows)
}
