// This file tests a coordinator that is killed, partitioned or paused at each step of a publication, or that loses the reply to a COMMIT.

package release_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/channels"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const role = fsm.ReleaseCoordinator

// trap blocks the first call to a publisher that reaches a given step. The blocked call ignores its context, as it would in a paused process.
type trap struct {
	step    string
	reached atomic.Bool
	resume  chan error // nil resumes the call, and an error makes it fail without running
	outcome chan error // receives the result of the paused call after it has resumed
}

// trapped is a test publisher. It wraps a real directory publisher, and also acts as a webhook
// receiver that records what it gets. A test can set a trap to block any of its calls.
type trapped struct {
	model.Publisher
	trap atomic.Pointer[trap]

	mu       sync.Mutex
	received []model.Pointer
}

func (s *trapped) set(step string) *trap {
	t := &trap{step: step, resume: make(chan error, 1), outcome: make(chan error, 1)}
	s.trap.Store(t)
	return t
}

func (s *trapped) around(name string, call func() error) (err error) {
	t := s.trap.Load()
	switch {
	case t != nil && t.step == "before "+name && t.reached.CompareAndSwap(false, true):
		if err = <-t.resume; err == nil {
			err = call()
		}
	case t != nil && t.step == "after "+name && t.reached.CompareAndSwap(false, true):
		err = errors.Join(call(), <-t.resume)
	default:
		return call()
	}
	t.outcome <- err
	return err
}

func (s *trapped) PutFile(ctx context.Context, project, version string, f model.File, open model.Opener) error {
	return s.around("file", func() error { return s.Publisher.PutFile(context.WithoutCancel(ctx), project, version, f, open) })
}

func (s *trapped) ReadPointer(ctx context.Context, project, channel string) (p model.Pointer, r model.Revision, err error) {
	err = s.around("read", func() (err error) {
		p, r, err = s.Publisher.ReadPointer(ctx, project, channel)
		return err
	})
	return p, r, err
}

func (s *trapped) SwapPointer(ctx context.Context, p model.Pointer, old model.Revision) error {
	return s.around("swap", func() error { return s.Publisher.SwapPointer(ctx, p, old) })
}

func (s *trapped) Notify(ctx context.Context, _ string, p model.Pointer) error {
	return s.around("webhook", func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if ctx.Err() == nil {
			s.received = append(s.received, p)
		}
		return ctx.Err()
	})
}

func (s *trapped) Received(_ context.Context, key string) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.received, func(p model.Pointer) bool { return p.Promotion+"-hook" == key }), nil
}

// fleet is three simulated daemons with the global channel app/stable.
type fleet struct {
	*bubble.Fleet
	t        *testing.T
	sql      *pgx.Conn
	dir      string
	site     *trapped
	versions int
}

func inFleet(t *testing.T, test func(*testing.T, *fleet)) {
	db, dir := pgtest.New(t), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t, dir: filepath.Join(dir, "site")}
		f.site = &trapped{Publisher: release.Directory(f.dir)}
		f.Fleet = bubble.NewWith(t, db, bubble.Options{
			Size: 3, Seed: 1, Log: io.Discard,
			Config: func(cfg *config.Config) {
				cfg.CAS.URL, cfg.Roles = "file://"+filepath.Join(dir, "cas"), []fsm.Role{role}
			},
			Outside: func(_ *bubble.Node, out *daemon.Outside) {
				out.Release = release.Destinations{Publishers: map[string]model.Publisher{"site": f.site}, Notifiers: map[string]model.Notifier{"hook": f.site}}
				dial := out.Postgres
				out.Postgres = func(ctx context.Context, network, addr string) (net.Conn, error) {
					c, err := dial(ctx, network, addr)
					if err != nil {
						return nil, err
					}
					return lossy{c}, nil
				}
			},
		})
		var err error
		f.sql, err = pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		defer f.sql.Close(context.Background())
		f.ActiveAbove(role, 0, f.Nodes...)
		global := true
		f.Nodes[2].Call(http.MethodPost, "/v1/channels/app/stable", model.ChannelRequest{Publishers: &[]string{"site", "hook"}, Global: &global}, nil)
		test(t, f)

		published, err := channels.Check(t.Context(), f.sql, "site", f.dir)
		require.NoError(t, err)
		require.Equal(t, f.versions, published)
		require.Len(t, f.site.received, published, "each promotion is notified once")
		for i, p := range f.site.received {
			require.EqualValues(t, i+1, p.Seq, "notifications arrive in order")
		}
		f.Await("the scope is free", func() bool {
			_, held := f.Nodes[0].Coordination().View().Held(fsm.ReleaseChannelPromotion)
			return !held
		})
	})
}

// promote creates the next version and requests its promotion through n.
func (f *fleet) promote(n *bubble.Node) (p model.Promotion) {
	f.versions++
	version := fmt.Sprint(f.versions)
	var file model.Upload
	n.Call(http.MethodPost, "/v1/release-files", "content of "+version, &file)
	n.Call(http.MethodPost, "/v1/releases", model.CreateRequest{Project: "app", Version: version, Files: []model.File{{Name: "app", Digest: file.Digest}}}, nil)
	n.Call(http.MethodPost, "/v1/channels/app/stable/promote", model.PromoteRequest{Version: version}, &p)
	return p
}

func (f *fleet) show(n *bubble.Node, id string) (p model.Promotion) {
	n.Call(http.MethodGet, "/v1/promotions/"+id, nil, &p)
	return p
}

// published waits until the promotion has reached the directory and the webhook.
func (f *fleet) published(n *bubble.Node, p model.Promotion) model.Promotion {
	f.t.Helper()
	f.Await("the promotion finishes", func() bool {
		p = f.show(n, p.ID)
		return p.State.Final() && !p.Publications[1].Open
	})
	require.Equal(f.t, model.Published, p.State, p.Reason)
	return p
}

// settled waits for three healthy voters, and returns the coordinator, its epoch and the other daemons.
func (f *fleet) settled() (owner *bubble.Node, epoch fsm.Epoch, others []*bubble.Node) {
	for _, n := range f.Nodes {
		n.Await("all are healthy", func(s health.ClusterStatus) bool { return s.Quorum.VotersHealthy == 3 && s.Roles.Active == 1 })
	}
	owner, epoch = f.ActiveAbove(role, 0, f.Nodes...)
	return owner, epoch, slices.DeleteFunc(slices.Clone(f.Nodes), func(n *bubble.Node) bool { return n == owner })
}

func TestNewCoordinatorFinishesAPromotionInterruptedAtAnyStep(t *testing.T) {
	sample.Long(t)
	// "before swap" appears twice, because the first case runs while the channel has no published release yet.
	steps := []string{"before swap", "before file", "after file", "before read", "after read", "before swap", "after swap", "before webhook", "after webhook"}
	for _, fault := range sample.Of("killed", "cut off", "paused") {
		t.Run(fault, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				for _, step := range steps {
					t.Log(step)
					f.takeOver(fault, step)
				}
			})
		})
	}
}

// `make test` skips TestNewCoordinatorFinishesAPromotionInterruptedAtAnyStep, so this test covers one of its cases.
func TestPromotionIsPublishedOnceWhenItsCoordinatorIsKilled(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) { f.takeOver("killed", "after swap") })
}

func (f *fleet) takeOver(fault, step string) {
	t := f.t
	owner, epoch, others := f.settled()
	trap := f.site.set(step)
	p := f.promote(others[0])
	f.Await("the coordinator reaches the step", trap.reached.Load)
	webhook := f.show(others[0], p.ID).State == model.Published
	_, held := owner.Coordination().View().Held(fsm.ReleaseChannelPromotion)
	require.True(t, held || webhook, "a global promotion holds the scope")

	if fault == "killed" {
		owner.Kill()
		trap.resume <- errors.New("killed")
	} else {
		f.Isolate(owner)
	}
	f.ActiveAbove(role, epoch, others...)
	if fault == "cut off" { // The partitioned old coordinator keeps running while its successor works.
		trap.resume <- nil
	}
	p = f.published(others[0], p)
	require.True(t, webhook || p.Epoch > uint64(epoch), "a new epoch decides it")
	if fault == "paused" { // The old coordinator resumes after the channel has advanced.
		p = f.published(others[0], f.promote(others[1]))
		trap.resume <- nil
	}
	if late := <-trap.outcome; fault == "paused" && step == "before swap" {
		require.ErrorIs(t, late, model.ErrPointerChanged, "the publisher refuses the old coordinator")
	}
	_, err := f.sql.Exec(t.Context(), fmt.Sprintf(`SELECT coordination.fence(2::smallint, 1, %d); UPDATE forge.channels SET seq = seq + 1`, epoch))
	require.ErrorContains(t, err, "FY001", "PostgreSQL refuses the old epoch")

	f.Heal()
	if fault == "killed" {
		require.NoError(t, owner.Start(daemon.Start{}))
	}
	pointer, err := channels.ReadPointer(filepath.Join(f.dir, "app", "stable.json"))
	require.NoError(t, err)
	require.Equal(t, p.ID, pointer.Promotion)
}

// lossMark is the text of a PostgreSQL notice that makes a test connection drop the rest of the reply.
const lossMark = "lose this reply"

// lossy is a PostgreSQL connection that loses the reply to a commit. When the server sends lossMark,
// the connection waits for that transaction to commit, and then breaks.
type lossy struct{ net.Conn }

func (c lossy) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !bytes.Contains(p[:n], []byte(lossMark)) {
		return n, err
	}
	// Read until PostgreSQL's ReadyForQuery message, which follows the commit.
	for seen := slices.Clone(p[:n]); err == nil && !bytes.HasSuffix(seen, []byte("Z\x00\x00\x00\x05I")); seen = append(seen, p[:n]...) {
		n, err = c.Conn.Read(p)
	}
	return 0, errors.Join(io.ErrUnexpectedEOF, c.Close())
}

func TestPromotionFinishesAfterALostCommitReply(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		// Lose the reply to the commit that starts the promotion, and to the one that records its result.
		for _, state := range []model.State{model.Promoting, model.Published} {
			_, epoch, others := f.settled()
			_, err := f.sql.Exec(t.Context(), `
				CREATE OR REPLACE FUNCTION public.lose() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '`+lossMark+`'; RETURN NULL; END $$;
				CREATE OR REPLACE TRIGGER lose AFTER UPDATE OF state ON forge.promotions FOR EACH ROW WHEN (NEW.state = '`+string(state)+`') EXECUTE FUNCTION public.lose()`)
			require.NoError(t, err)
			p := f.published(others[0], f.promote(others[0]))
			f.ActiveAbove(role, epoch, f.Nodes...)
			require.Equal(t, state == model.Published, p.Epoch == uint64(epoch), "what committed stays, and the new epoch does the rest")
		}
	})
}

func TestPromotionWaitsForQuorum(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		owner, _, others := f.settled()
		f.Isolate(owner)
		f.Isolate(others[0])
		<-time.After(2 * time.Second)
		p := f.promote(owner)
		<-time.After(5 * time.Second)
		require.Equal(t, model.Approved, f.show(owner, p.ID).State)
		require.NoDirExists(t, f.dir)
		f.Heal()
		f.published(owner, p)
	})
}

func TestPromotionsWaitUntilMaintenanceEnds(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		owner, _, _ := f.settled()
		set := func(m fsm.Maintenance) {
			f.Commit(func(v fsm.View) fsm.Command { return fsm.SetMaintenance{ExpectedEpoch: v.MaintenanceEpoch, State: m} })
		}
		for _, m := range []fsm.Maintenance{fsm.NoReleasePromotion, fsm.ReadOnly, fsm.FullMaintenance} {
			one := 1
			owner.Call(http.MethodPost, "/v1/channels/app/stable", model.ChannelRequest{Approvals: &one}, nil)
			p := f.promote(owner)
			set(m)
			_, err := f.sql.Exec(t.Context(), `INSERT INTO forge.approvals VALUES ('`+p.ID+`', 'token:second'); UPDATE forge.promotions SET state = 'Approved' WHERE state = 'Pending'`)
			require.NoError(t, err)
			<-time.After(3 * time.Second)
			require.Contains(t, f.show(owner, p.ID).Waiting, m.String())
			_, err = owner.Ask(t.Context(), http.MethodPost, "/v1/channels/app/stable/rollback", nil, struct{}{}, nil)
			require.ErrorContains(t, err, "FY-API-020")
			set(fsm.Normal)
			f.published(owner, p)
		}
	})
}

// If a publisher call times out, the publication must be recorded as Unknown instead of Failed. If
// that call's write arrives later, it must be rejected.
func TestPublisherTimeoutIsRecordedAsAnUnknownOutcome(t *testing.T) {
	sample.Long(t)
	inFleet(t, func(t *testing.T, f *fleet) {
		owner, epoch, _ := f.settled()
		trap := f.site.set("before swap")
		p := f.published(owner, f.promote(owner))
		require.EqualValues(t, epoch, p.Epoch)
		require.Equal(t, 2, p.Publications[0].Attempts)
		var reason string
		require.NoError(t, f.sql.QueryRow(t.Context(), `SELECT data->>'reason' FROM forge.outbox WHERE kind = 'publication.unknown'`).Scan(&reason))
		require.Equal(t, "no answer within 30s", reason)
		trap.resume <- nil
		require.ErrorIs(t, <-trap.outcome, model.ErrPointerChanged)
	})
}

// After a failover, the new coordinator marks a promotion as failed. The old coordinator must not be able to publish it when it
// resumes. To prevent that, the new coordinator writes its epoch into the channel's pointer file, although it has nothing to publish.
func TestFormerCoordinatorCannotPublishAPromotionThatHasSinceFailed(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		owner, _, others := f.settled()
		f.published(owner, f.promote(owner))
		trap := f.site.set("before swap")
		p := f.promote(others[0])
		f.Await("the coordinator reaches the swap", trap.reached.Load)
		require.NoError(t, os.WriteFile(filepath.Join(f.dir, "app", p.Version, "app"), []byte("other content"), 0o644))
		f.Isolate(owner)
		f.Await("the successor fails it", func() bool { return f.show(others[0], p.ID).State == model.Failed })
		trap.resume <- nil
		require.ErrorIs(t, <-trap.outcome, model.ErrPointerChanged)
		f.Heal()
		f.versions-- // This version was not published, so do not count it.
	})
}
