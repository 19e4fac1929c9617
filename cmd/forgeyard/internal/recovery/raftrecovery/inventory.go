// This file gathers the facts that a Raft recovery needs. It finds the members that still run, and
// reads what PostgreSQL, the artifact store and the publishers have recorded about the cluster.

package raftrecovery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/pointers"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/commitwitness"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// surveyTime is how long peers have to answer. It is long enough for a running daemon to update its commit witness in PostgreSQL twice.
const surveyTime = 2500 * time.Millisecond

var protocol = fsm.VersionRange{Min: 1, Max: uint32(fsm.LatestFeature())}

// Peer is a known cluster member, or a configured seed address.
type Peer struct {
	Name     string              `json:"name,omitempty"` // empty for a seed address
	Address  string              `json:"address"`
	Presence membership.Presence `json:"presence"`
}

func (p Peer) String() string {
	if p.Name == "" {
		return "the seed " + p.Address
	}
	return p.Name + " at " + p.Address
}

func (s *Stopped) openStore(ctx context.Context, witness *store.Witness) (*store.Store, error) {
	pg := s.cfg.Postgres
	owner, ownerErr := pg.Owner.Read()
	app, appErr := pg.App.Read()
	direct, directErr := pg.Direct.Read()
	if err := errors.Join(ownerErr, appErr, directErr); err != nil {
		return nil, err
	}
	return store.Open(ctx, store.Config{Owner: owner, App: app, Direct: direct, Cluster: s.files.Self.Cluster, Name: "recovery", Witness: witness})
}

// inventory adds the state of the peers, the database and the artifact store to the plan. It returns the highest epoch that PostgreSQL has seen.
func (s *Stopped) inventory(ctx context.Context, p *Plan, members []fsm.Member) (highest fsm.Epoch, err error) {
	db, err := s.openStore(ctx, nil)
	if err != nil {
		return 0, err
	}
	defer db.Close()
	// Run this query before the migrations. If the configuration names an empty database by mistake, the
	// query fails, whereas the migrations would create Forgeyard's tables there.
	if err := db.QueryRow(ctx, "SELECT coalesce(max(epoch), 0) FROM coordination.audit").Scan(&highest); err != nil {
		return 0, err
	}
	if !s.cfg.Postgres.Owner.IsZero() { // Run the migrations, because the last daemon may have been an older Forgeyard release.
		if err := db.Migrate(ctx); err != nil {
			return 0, err
		}
	}
	var before []string
	if err := db.QueryRow(ctx, "SELECT ARRAY(SELECT node || value FROM coordination.witness)").Scan(&before); err != nil {
		return 0, err
	}
	if p.Peers, err = s.survey(ctx, members); err != nil {
		return 0, err
	}
	// Find the daemons that have written to the database meanwhile. Unlike the network survey, this also finds unreachable and unknown ones.
	err = db.QueryRow(ctx, "SELECT ARRAY(SELECT node FROM coordination.witness WHERE node || value <> ALL($1) ORDER BY node)", before).Scan(&p.Writers)
	if err != nil {
		return 0, err
	}
	// Reconnect with this node's commit witness, to detect whether the database lacks commits. Note that
	// this connection writes to the database under this node's ID.
	if known, err := commitwitness.Load(s.cfg.DataDir); err == nil && known.Generation != 0 && p.Alive() == nil {
		if db, err = s.openStore(ctx, store.NewWitness(s.files.Self.Node, known, func(context.Context) {})); err != nil {
			return 0, err
		}
		defer db.Close()
	}
	if p.Database, err = db.Inspect(ctx); err != nil || p.Alive() != nil {
		return max(highest, p.Database.HighestEpoch), err
	}
	publishers, err := pointers.Open(s.cfg.Release.Publishers, nil)
	p.Store = storesite.Surveyor{Cluster: p.ClusterID, URL: s.cfg.CAS.URL, Publishers: publishers}.Survey(ctx, p.Database, storesite.Patience)
	p.note(err != nil, fmt.Sprintf("the publishers could not be checked (%v). If they have seen a later generation, give a higher one with --generation", err))
	return max(highest, p.Database.HighestEpoch), nil
}

// survey queries the other members and the seed addresses concurrently. It always takes the full surveyTime.
func (s *Stopped) survey(ctx context.Context, members []fsm.Member) ([]Peer, error) {
	self, peers := s.files.Self, []Peer{}
	add := func(name, address string) {
		if address != "" && !slices.ContainsFunc(peers, func(p Peer) bool { return p.Address == address }) {
			peers = append(peers, Peer{Name: name, Address: address})
		}
	}
	for _, m := range members {
		// Skip this node's own address, which it may have taken over from a lost node.
		if m.Node != self.Node && string(m.Endpoint) != s.cfg.Cluster.Advertise {
			add(m.Name, string(m.Endpoint))
		}
	}
	for _, seed := range s.cfg.Cluster.Seeds {
		if seed != s.cfg.Cluster.Advertise {
			add("", seed)
		}
	}
	// Send from the daemon's own address, because firewalls allow that one.
	conn, err := net.ListenPacket("udp", s.cfg.Cluster.Listen)
	if err != nil {
		return nil, errDirectory.Wrap(err, "cluster.listen %s could not be opened", s.cfg.Cluster.Listen)
	}
	// Omit the generation from the handshake, so that peers answer even if a recovery has already raised theirs.
	endpoint, err := transport.Listen(transport.Config{Conn: conn, Identity: s.identity, Hello: func() transport.Hello {
		return transport.Hello{
			Cluster: self.Cluster, ID: self.Node.String(), Incarnation: self.Incarnation, ProtocolMin: protocol.Min, ProtocolMax: protocol.Max,
		}
	}})
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	asking, cancel := context.WithTimeout(ctx, surveyTime)
	defer cancel()
	var wg tasks.Children
	for i := range peers {
		wg.Go(func() { peers[i].Presence = membership.Survey(asking, endpoint, peers[i].Address) })
	}
	wg.Wait()
	<-asking.Done()
	return peers, errors.Join(endpoint.Close(), ctx.Err())
}
