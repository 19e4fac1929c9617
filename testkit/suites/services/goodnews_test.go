// This file tests that an environment is not called well while it fails, and that a staging copy spares the chat its routine.

package services

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// inbox is a transport that accepts every notification.
type inbox struct {
	mu     sync.Mutex
	bodies [][2]string // each with its receiver's host
}

func (b *inbox) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bodies = append(b.bodies, [2]string{r.URL.Host, string(body)})
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, err
}

// about returns the messages to a host that name an environment.
func (b *inbox) about(host, environment string) (messages []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, body := range b.bodies {
		if body[0] == host && strings.Contains(body[1], environment) {
			messages = append(messages, body[1])
		}
	}
	return messages
}

func withReceivers(t *testing.T) func(*config.Config) {
	secret := config.SecretRef{Source: config.FromFile, Name: filepath.Join(t.TempDir(), "secret")}
	require.NoError(t, os.WriteFile(secret.Name, []byte("the secret of the test's webhook"), 0o600))
	return func(cfg *config.Config) {
		cfg.Notify.Receivers = []config.Receiver{
			{Kind: config.SlackReceiver, Name: "chat", URL: "http://chat.test"},
			{Kind: config.WebhookReceiver, Name: "hook", URL: "http://hook.test", Secret: secret},
		}
	}
}

// awaitNews waits until the fleet has stored n notifications of a kind.
func (w *world) awaitNews(kind release.News, n int) {
	w.t.Helper()
	within(15*time.Minute, func() bool { <-time.After(5 * time.Second); return w.countNews(kind) >= n })
	require.Equal(w.t, n, w.countNews(kind), kind)
}

func (w *world) countNews(kind release.News) int {
	return w.count(`SELECT count(*) FROM forge.notifications WHERE message->>'kind' = $1`, string(kind))
}

func TestRepairThatDoesNotHelpIsNotCalledAFix(t *testing.T) {
	sample.Long(t)
	inWorldWith(t, 1, withReceivers(t), func(t *testing.T, w *world) {
		const harmed = "run: [serve, answer-500]" + probed
		w.set(func(s *model.Settings) { s.Rollout.Watch = new(model.Duration(0)) })
		rollBack := func() { w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live) }
		w.try(harmed, model.Live)
		w.try(harmed, model.Live)
		<-time.After(time.Minute + time.Second) // The requests of the rollout's own minute do not count.
		load(w.Hosts...)
		w.awaitNews(release.ServiceFailing, 1)
		rollBack()
		w.try(harmed, model.Live)
		<-time.After(20 * time.Second)
		require.Zero(t, w.countNews(release.EnvironmentMended))
		require.Equal(t, []string{"service"}, w.environment().Alarms())
		require.NotContains(t, w.piping("").exits(0, "alarm  "+production, "env", "status", production), "healthy")
		require.Contains(t, w.browse(consolePage, nil), `id="alarms"`)

		t.Log("no other good news is green either")
		w.piping("").exits(0, production, "env", "maintenance", "on", production)
		w.via.Call(http.MethodPost, envPath+"/maintenance/off", struct{}{}, nil)
		w.Await("the chat hears of both", func() bool { return len(w.inbox.about("chat.test", production)) == 4 })
		require.NotContains(t, strings.Join(w.inbox.about("chat.test", production), ""), "🟢")

		t.Log("the open alarm does not silence the next rollback, and its end is announced")
		rollBack()
		w.awaitNews(release.RolloutRolledBack, 2)
		w.deploy()
		w.awaitNews(release.ServiceMended, 1)
		require.Empty(t, w.environment().Alarms())
		w.Await("the last word is green", func() bool { return strings.Contains(strings.Join(w.inbox.about("chat.test", production), ""), "🟢") })
		require.Zero(t, w.countNews(release.EnvironmentMended))
	})
}

func TestChatGetsTheFailuresOfAStagingCopyButNotItsRoutine(t *testing.T) {
	sample.Long(t)
	inWorldWith(t, 1, withReceivers(t), func(t *testing.T, w *world) {
		const staging = "shop/staging"
		admin := w.piping("")
		w.deploy()
		settings := filepath.Join(t.TempDir(), "staging.yaml")
		require.NoError(t, os.WriteFile(settings, []byte("{name: "+staging+", hosts: "+rollouts.Label+", listen: 8081, copy_of: "+production+"}"), 0o600))
		admin.exits(0, staging, "env", "set", settings)
		admin.exits(0, "", "env", "deploy", staging, w.release(good), "--wait-for-watch")
		for _, name := range []string{staging, production} {
			admin.exits(0, name, "env", "maintenance", "on", name)
			admin.exits(0, name, "env", "maintenance", "off", name)
		}
		admin.exits(1, "", "env", "deploy", staging, w.release("run: ['false']"+probed), "--wait")
		w.Await("the webhook gets everything", func() bool { return len(w.inbox.about("hook.test", staging)) == 3 })
		w.Await("the chat gets the failure", func() bool { return len(w.inbox.about("chat.test", staging)) > 0 })
		require.Len(t, w.inbox.about("chat.test", staging), 1)
		require.Contains(t, w.inbox.about("chat.test", staging)[0], "🔴")
		require.Len(t, w.inbox.about("chat.test", production), 2)
	})
}
