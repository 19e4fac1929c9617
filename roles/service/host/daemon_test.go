// This file implements a fake control plane. It sends a test's orders over real QUIC, serves files, and keeps the
// reports.

package host_test

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const shop = "shop/production"

// born is the validity period of the test certificates. It begins before the time at which synctest's clock starts.
var born = pki.Validity{NotBefore: time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC)}

type daemon struct {
	t         testing.TB
	authority *pki.Authority
	address   string
	name      string // the environment on which the methods act
	live      wire.Decision
	stamp     wire.Stamp
	domains   string // the digest of the domains, as sent in orders
	rules     string // the digest of the access rules, as sent in orders

	*received
}

type received struct {
	mu          sync.Mutex
	link        *transport.Stream
	orders      map[string]wire.Order
	reports     map[string]wire.Report
	keeperError string
	disks       []model.Disk
	logs        *wire.Answer
	blobs       map[string][]byte
	faults      map[string]fetchFault // the faults to inject, by the digest of the download; each happens once
	offsets     []int64               // the offset of each fetch
	breakAfter  int                   // each download is cut off after this many bytes; 0 disables that
}

func newDaemon(t testing.TB, conn net.PacketConn, validity pki.Validity) *daemon {
	authority, err := pki.NewAuthority("", pki.AuthorityOptions{Validity: validity})
	require.NoError(t, err)
	d := &daemon{t: t, authority: authority, address: conn.LocalAddr().String(), name: shop, stamp: wire.Stamp{Generation: 1, Epoch: 5}}
	d.received = &received{orders: map[string]wire.Order{}, reports: map[string]wire.Report{}, blobs: map[string][]byte{}}
	endpoint := d.endpoint(conn, d.identity(pki.KindNode, cluster.NewNodeID().String(), validity))
	endpoint.HandleStream(transport.FamilyHost, d.serve)
	return d
}

func (d *daemon) identity(kind pki.Kind, id string, validity pki.Validity) *pki.Identity {
	issued, err := d.authority.Issue(pki.Subject{Kind: kind, ID: id}, validity)
	require.NoError(d.t, err)
	identity, err := issued.Identity(d.authority)
	require.NoError(d.t, err)
	return identity
}

func (d *daemon) endpoint(conn net.PacketConn, identity *pki.Identity) *transport.Endpoint {
	hello := transport.Hello{Cluster: d.authority.Cluster(), ID: identity.Subject().ID, ProtocolMin: 1, ProtocolMax: 1}
	cfg := transport.Config{Conn: conn, Identity: identity, Now: time.Now, Hello: func() transport.Hello { return hello }}
	if identity.Subject().Kind == pki.KindNode {
		hello.Incarnation = cluster.NewIncarnationID()
		cfg.Accept, cfg.AcceptHosts = pki.KindAgent, true
		cfg.Admit = func(transport.Peer, transport.Family, string) error { return nil }
	}
	endpoint, err := transport.Listen(cfg)
	require.NoError(d.t, err)
	d.t.Cleanup(func() { require.NoError(d.t, endpoint.Close()) })
	return endpoint
}

// about returns a view of the same fake daemon whose methods act on another environment.
func (d *daemon) about(name string) *daemon {
	return &daemon{t: d.t, name: name, stamp: d.stamp, received: d.received}
}

func send[T any](s *transport.Stream, v T) {
	if frame, _ := json.Marshal(v); s != nil {
		_ = s.WriteFrame(context.Background(), frame) // The error is ignored, because the orders are sent again when the host reconnects.
	}
}

func (r *received) with(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *received) serve(ctx context.Context, _ transport.Peer, s *transport.Stream) {
	defer s.Close()
	var opening wire.Opening
	if frame, err := s.ReadFrame(ctx); err != nil || json.Unmarshal(frame, &opening) != nil {
		return
	}
	if opening.Fetch != nil {
		r.serveFile(ctx, s, *opening.Fetch)
		return
	}
	r.with(func() {
		r.link = s
		for _, o := range r.orders {
			send(s, wire.ToHost{Order: &o})
		}
		send(s, wire.ToHost{Complete: true})
	})
	for {
		var m wire.FromHost
		if frame, err := s.ReadFrame(ctx); err != nil || json.Unmarshal(frame, &m) != nil {
			return
		}
		r.with(func() {
			switch {
			case m.Report != nil:
				r.reports[m.Report.Environment] = *m.Report
			case m.KeeperError != nil:
				r.keeperError = *m.KeeperError
			case m.Disks != nil:
				r.disks = m.Disks
			case m.Answer != nil:
				r.logs = m.Answer
			}
		})
	}
}

func (r *received) serveFile(ctx context.Context, s *transport.Stream, f wire.Fetch) {
	r.mu.Lock()
	blob, found := r.blobs[f.Digest]
	r.offsets = append(r.offsets, f.Offset)
	most := r.breakAfter
	fault := r.faults[f.Digest]
	delete(r.faults, f.Digest)
	r.mu.Unlock()
	if fault != nil {
		fault(ctx, s)
		return
	}
	if !found {
		send(s, wire.FetchAnswer{Error: "no order names this file"})
		return
	}
	send(s, wire.FetchAnswer{})
	if blob = blob[f.Offset:]; most > 0 {
		blob = blob[:min(most, len(blob))]
	}
	for part := range slices.Chunk(blob, 64<<10) {
		_ = s.WriteFrame(ctx, part) // The error is ignored, because the host repeats the request.
	}
}

// instance returns an instance of the service s. The files map holds each file's content by name. A file that starts with #! is executable.
func (d *daemon) instance(version, listen string, s model.Service, files map[string]string) wire.Instance {
	for _, setting := range []*model.Duration{&s.Health.Within, &s.Timeout, &s.Drain} {
		if *setting == 0 {
			*setting = model.Duration(30 * time.Second)
		}
	}
	if s.Health.Steady == nil {
		s.Health.Steady = new(model.Duration(20 * time.Millisecond))
	}
	rev := model.Revision{Project: "shop", Version: version, Listen: listen, Service: s, Env: map[string]string{"GORACE": "atexit_sleep_ms=0"}}
	all := map[string]string{"VERSION": version}
	maps.Copy(all, files)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		content := all[name]
		f := model.File{Name: name, Size: int64(len(content)), Digest: fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content))), Executable: strings.HasPrefix(content, "#!")}
		rev.Files = append(rev.Files, f)
		d.with(func() { d.blobs[f.Digest] = []byte(content) })
	}
	return wire.Instance{ID: "instance-" + version, Revision: rev.Seal()}
}

func (d *daemon) send(o wire.Order) {
	var link *transport.Stream
	d.with(func() { d.orders[o.Environment], link = o, d.link })
	send(link, wire.ToHost{Order: &o})
}

// order sends the host an order with the live revision and the rollout r, which may be nil. Each order gets a higher sequence number.
func (d *daemon) order(r *wire.Rollout) {
	d.stamp.Seq++
	d.send(wire.Order{Environment: d.name, Stamp: d.stamp, Live: d.live, Rollout: r, Domains: d.domains, Rules: d.rules})
}

func (d *daemon) until(what string, ok func() bool) {
	d.t.Helper()
	for began := time.Now(); !ok(); <-time.After(5 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			require.FailNowf(d.t, "it did not happen", "%s; the last report: %+v", what, d.report())
		}
	}
}

func (d *daemon) report() (r wire.Report) {
	d.with(func() { r = d.reports[d.name] })
	return r
}

// await waits until the host sends a report for the latest order that satisfies the predicate ok. It returns that report.
func (d *daemon) await(what string, ok func(wire.Report) bool) (r wire.Report) {
	d.t.Helper()
	d.until(what, func() bool { r = d.report(); return r.Stamp == d.stamp && ok(r) })
	return r
}

func (d *daemon) rollout(candidate wire.Instance) wire.Rollout {
	return wire.Rollout{ID: fmt.Sprint("rollout-", d.stamp.Seq), Candidate: candidate, Before: true, MaxErrors: 0.1, TokenTTL: time.Minute}
}

// advance orders the host to take a step of the rollout r, and waits until the host has reached that step or has failed and reverted.
func (d *daemon) advance(r wire.Rollout, step model.Step) wire.Report {
	d.t.Helper()
	r.Step = step
	d.order(&r)
	return d.await("the step "+string(step), func(got wire.Report) bool {
		return got.Failure == "" && got.Step == step || got.Failure != "" && got.Step == model.NoStep
	})
}

func (d *daemon) commit(candidate wire.Instance) wire.Rollout {
	d.t.Helper()
	r := d.rollout(candidate)
	got := d.advance(r, model.Committed)
	require.Empty(d.t, got.Failure, got.Log)
	require.Equal(d.t, model.FilesDigest(candidate.Revision.Files), got.Files)
	return r
}

func (d *daemon) decide(r wire.Rollout, watch time.Duration) {
	d.live = wire.Decision{ID: r.ID, Number: d.live.Number + 1, Instance: &r.Candidate, Watch: watch, MaxErrors: 0.1}
	d.order(nil)
}

func (d *daemon) awaitServing(i wire.Instance) wire.Report {
	d.t.Helper()
	return d.await(i.ID+" serves", func(r wire.Report) bool { return r.Serving == i.ID && r.Healthy && r.Decision == d.live.ID })
}

func (d *daemon) deploy(candidate wire.Instance, watch time.Duration) {
	d.t.Helper()
	d.decide(d.commit(candidate), watch)
	d.awaitServing(candidate)
}

func (d *daemon) abort() wire.Report {
	d.t.Helper()
	d.order(nil)
	return d.await("the revert", func(r wire.Report) bool { return r.Step == model.NoStep })
}

func (d *daemon) output(lines int) (text string) {
	d.t.Helper()
	var link *transport.Stream
	d.with(func() { d.logs, link = nil, d.link })
	send(link, wire.ToHost{Question: &wire.Question{ID: 1, EncodedRequest: wire.LogRequest{Lines: lines}.Encode(d.name)}})
	d.until("the output", func() (done bool) {
		d.with(func() {
			if done = d.logs != nil; done {
				text = d.logs.Text + d.logs.Error
			}
		})
		return done
	})
	return text
}
