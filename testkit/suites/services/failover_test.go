// This file tests what ship, the status and the alarms do while PostgreSQL fails over.

package services

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// A symptom is what a request to the console's name gets during a failover.
type symptom func(r *http.Request, daemon http.RoundTripper) (*http.Response, error)

func answerWith(status int, body string) *http.Response {
	w := httptest.NewRecorder()
	w.WriteHeader(status)
	fmt.Fprint(w, body)
	return w.Result()
}

func silence(r *http.Request, _ http.RoundTripper) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func closedConnection(*http.Request, http.RoundTripper) (*http.Response, error) { return nil, io.EOF }

func noDaemon(*http.Request, http.RoundTripper) (*http.Response, error) {
	return answerWith(http.StatusServiceUnavailable, `{"error": {"code": "FY-API-015", "message": "no daemon"}}`), nil
}

// lostAnswer is a load balancer's page for a request that the daemon has carried out.
func lostAnswer(r *http.Request, daemon http.RoundTripper) (*http.Response, error) {
	answer, err := daemon.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	return answerWith(http.StatusBadGateway, "<h1>Bad Gateway</h1>"), answer.Body.Close()
}

// failingProxy has an outage from the first request on. If atEachRoute is set, it has another whenever a route is
// requested for the first or the second time between outages.
type failingProxy struct {
	daemon      http.RoundTripper
	symptom     symptom
	lasts       time.Duration
	atEachRoute bool

	mu      sync.Mutex
	until   time.Time
	outages map[string]int // by route
}

func (p *failingProxy) RoundTrip(r *http.Request) (*http.Response, error) {
	p.mu.Lock()
	route := r.Method + " " + r.URL.Path
	if p.outages == nil {
		p.outages = map[string]int{}
	}
	if p.until.IsZero() || p.atEachRoute && p.outages[route] < 2 && time.Now().After(p.until) {
		p.until = time.Now().Add(p.lasts)
		p.outages[route]++
	}
	fails := time.Now().Before(p.until)
	p.mu.Unlock()
	if fails {
		return p.symptom(r, p.daemon)
	}
	return p.daemon.RoundTrip(r)
}

func (w *world) behind(proxy *failingProxy) *pipeline {
	ci := &pipeline{w: w, admin: true, proxy: proxy}
	proxy.daemon = ci
	return ci
}

func TestShipWaitsAMinuteForTheConsolesName(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.set(unwatched)
		for _, s := range []symptom{silence, closedConnection, noDaemon} {
			w.behind(&failingProxy{symptom: s, lasts: 58 * time.Second}).exits(0, passed, w.shipping(good)...)
		}

		t.Log("it gives up after that minute, and at once if the address is wrong")
		refused := func(*http.Request, http.RoundTripper) (*http.Response, error) {
			return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		}
		for limit, s := range map[time.Duration]symptom{80 * time.Second: silence, time.Second: refused} {
			began := time.Now()
			code, out := w.behind(&failingProxy{symptom: s, lasts: time.Hour}).try(t.Context(), w.shipping(good)...)
			require.NotZero(t, code)
			require.Contains(t, out, "FY-CLI-002")
			require.Less(t, time.Since(began), limit)
		}
	})
}

func TestShipOutlastsAnOutageAtEachOfItsRequests(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		settings := filepath.Join(t.TempDir(), "production.yaml")
		for i, s := range []symptom{noDaemon, lostAnswer} {
			text := fmt.Sprintf("{name: %s, hosts: %s, listen: ':8080', rollout: {watch: 1s}, env: {A: '%d'}}",
				production, w.environment().Settings.Hosts, i)
			require.NoError(t, os.WriteFile(settings, []byte(text), 0o600))
			proxy := &failingProxy{symptom: s, lasts: time.Second, atEachRoute: true}
			w.behind(proxy).exits(0, passed, w.shipping(good, "--settings", settings)...)
			require.Contains(t, proxy.outages, "POST "+envPath+"/deploy")
			require.Equal(t, i+1, w.rolloutCount())
		}
	})
}

// databaseDisk makes PostgreSQL answer reads and fail writes, as it does when its disk is full.
type databaseDisk struct {
	t   *testing.T
	sql *pgx.Conn // The test's own connection may be in use when the disk is mended.
}

func (w *world) newDatabaseDisk() databaseDisk {
	w.exec(`CREATE TABLE public.disk AS SELECT false AS is_full;
CREATE FUNCTION public.check_disk() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  IF (SELECT is_full FROM public.disk) THEN RAISE disk_full; END IF;
  RETURN NULL;
END $$`)
	// Each table has a transaction of its own, so that this cannot deadlock with a daemon.
	w.exec(`DO $$ DECLARE t record; BEGIN
  FOR t IN SELECT schemaname, tablename FROM pg_tables WHERE schemaname IN ('forge', 'coordination') LOOP
    EXECUTE format('CREATE TRIGGER disk BEFORE INSERT OR UPDATE OR DELETE ON %I.%I
                    EXECUTE FUNCTION public.check_disk()', t.schemaname, t.tablename);
    COMMIT;
  END LOOP;
END $$`)
	c, err := pgx.Connect(w.t.Context(), w.Database.Super)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { require.NoError(w.t, c.Close(context.Background())) })
	return databaseDisk{w.t, c}
}

func (d databaseDisk) fill(full bool) {
	_, err := d.sql.Exec(d.t.Context(), `UPDATE public.disk SET is_full = $1`, full)
	assert.NoError(d.t, err)
}

func TestHostsAreNotCalledAbsentWhilePostgresCannotWrite(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.set(unwatched)
		version, operator := w.deploy(), &pipeline{w: w, admin: true}
		blamesNoHost := func() {
			t.Helper()
			for _, command := range []string{"env status " + production, "env plan " + production, "host list",
				"env list", "cluster doctor", "cluster whatif web1"} {
				_, out := operator.try(t.Context(), strings.Fields(command)...)
				require.NotRegexp(t, `\babsent\b|restart |FY-SVC-02|\bdown  |bring web`, out, command)
			}
		}
		disk := w.newDatabaseDisk()
		disk.fill(true)
		<-time.After(2 * time.Minute)
		blamesNoHost()
		out := operator.exits(0, "PostgreSQL cannot write", "env", "status", production)
		require.Regexp(t, `web1 +unknown`, out)
		require.NotZero(t, w.finding(health.CodePostgresMissing))
		w.serve(version, w.Hosts...)

		t.Log("nor while they reconnect")
		disk.fill(false)
		w.Await("the hosts are back", func() bool {
			blamesNoHost()
			<-time.After(time.Second)
			return w.environment().HealthState() == model.Healthy
		})

		t.Log("a host that has really gone is absent afterwards, and its alarm is the first about a host")
		disk.fill(true)
		w.Hosts[2].Stop()
		<-time.After(20 * time.Second)
		disk.fill(false)
		require.Equal(t, "web3 is absent", w.hears(release.HostLost)[release.HostLost].Cause)
		require.Regexp(t, `web3 +absent`, operator.exits(0, "", "env", "status", production))
	})
}

func TestShipWaitsWhilePostgresCannotWrite(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		disk := w.newDatabaseDisk()
		for _, s := range shipSteps[2:] {
			var outage sync.WaitGroup
			ci, struck := w.at(s, func() {
				disk.fill(true)
				outage.Go(func() {
					<-time.After(45 * time.Second)
					disk.fill(false)
				})
			})
			code, out := ci.try(t.Context(), w.shipping(good)...)
			outage.Wait()
			require.True(t, struck(), "%+v", s)
			require.Zero(t, code, out)
			require.NotContains(t, out, "absent")
		}
	})
}
