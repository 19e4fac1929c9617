// This file tests what a chat hears when a machine with a daemon and several environments is lost and replaced.

package services

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestLostMachineIsOneMessageAndItsReplacementAnother(t *testing.T) {
	sample.Long(t)
	inWorldWith(t, 3, withReceivers(t), func(t *testing.T, w *world) {
		const everywhere = "shop/web"
		node := w.Nodes[2]
		host, successor := w.StartHost(node.Name), w.Hosts[0]
		w.giveLabel(host)
		w.awaitPresent(4)
		w.chooseHome(host)
		w.try(dumping, model.Live)
		w.withBackup()
		w.writeRow(host, "backed-up")
		w.runTask(model.BackupTask, model.CommandSucceeded)
		w.via.Call(http.MethodPost, "/v1/environments", model.Settings{
			Name: everywhere, Hosts: []string{rollouts.Label}, Listen: ":8081",
			Rollout: model.Policy{Watch: new(model.Duration)},
		}, nil)
		w.piping("").exits(0, "live", "env", "deploy", everywhere, w.release(good), "--wait")
		chat := func() []string { return w.inbox.about("chat.test", "") }

		host.Stop()
		node.Stop()
		w.awaitNews(release.HostLost, 1)
		<-time.After(3 * time.Minute) // This is longer than doctor's findings take to be reported.
		require.Len(t, chat(), 1)
		require.Regexp(t, "down: "+production+"; running on other hosts: "+everywhere, chat()[0])
		require.Contains(t, chat()[0], "forgeyard fleet replace "+node.Name)

		t.Log("the environments recover minutes apart")
		require.NoError(t, node.Start(daemon.Start{}))
		w.via.Call(http.MethodPost, "/v1/hosts/"+host.Name+"/remove", nil, nil)
		<-time.After(2 * time.Minute)
		w.ends(w.restore(model.RestoreRequest{To: successor.Name, OldHomeIsOff: true}), model.Live)
		w.awaitNews(release.HostMended, 1)
		<-time.After(2 * time.Minute)
		require.Len(t, chat(), 2)
		require.Regexp(t, "(?s)🟢.*restored from a backup: "+production, chat()[1])
		require.Len(t, w.inbox.about("hook.test", string(release.EnvironmentRestored)), 1)
	})
}

func TestChatHearsOnlyTheResultOfARecovery(t *testing.T) {
	sample.Long(t)
	inWorldWith(t, 1, withReceivers(t), func(t *testing.T, w *world) {
		home, successor := w.Hosts[0], w.Hosts[1]
		w.startDatabase(dumping)
		w.withBackup()
		w.writeRow(home, "backed-up")
		w.runTask(model.BackupTask, model.CommandSucceeded)
		chat := func() []string { return w.inbox.about("chat.test", "") }
		beginRecovery := func() {
			w.exec(`INSERT INTO forge.notifications (id, message)
				VALUES (gen_random_uuid(), '{"kind": "fleet.restored"}')`)
		}

		w.giveLabel(successor)
		home.Stop()
		beginRecovery()
		<-time.After(150 * time.Second) // This is longer than an alarm takes.
		w.ends(w.restore(model.RestoreRequest{To: successor.Name, OldHomeIsOff: true}), model.Live)
		<-time.After(45 * time.Second)
		require.Empty(t, chat(), "the restore has prolonged the recovery")
		<-time.After(2 * time.Minute)
		require.Len(t, chat(), 1)
		require.Contains(t, chat()[0], "was restored or recovered")
		require.Len(t, w.inbox.about("hook.test", string(release.EnvironmentRestored)), 1)

		t.Log("what a recovery leaves down is an alarm")
		successor.Stop()
		beginRecovery()
		<-time.After(5 * time.Minute)
		require.Len(t, chat(), 3)
		require.Contains(t, chat()[2], "DOWN")
	})
}
