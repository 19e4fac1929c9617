// This file provides a fleet with adjustable disk and PostgreSQL latencies, for tests of degraded daemons.

package bubble

import (
	"context"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster/health"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

// hangs is a latency so long that the operation never finishes during a test.
const hangs = 24 * time.Hour

// latency is a delay that a test can change. A change also affects operations that are already waiting.
type latency struct{ nanoseconds atomic.Int64 }

func (l *latency) set(d time.Duration) { l.nanoseconds.Store(int64(d)) }

func (l *latency) wait(times int64) {
	for began := time.Now(); ; {
		left := time.Duration(times*l.nanoseconds.Load()) - time.Since(began)
		if left <= 0 {
			return
		}
		<-time.After(min(left, time.Second))
	}
}

// machine holds the simulated disk and PostgreSQL latencies of one daemon.
type machine struct{ fsync, postgres latency }

// syncsPerWrite is the number of fsyncs in one write to the Raft store. A write is a bolt transaction, or an update
// of the file that records the applied index. A vote counts as one write, because its two keys are stored together.
const syncsPerWrite = 2

type slowLog struct {
	raftnode.Log
	*machine
}

func (l slowLog) StoreLogs(entries []*raft.Log) error {
	l.fsync.wait(syncsPerWrite)
	return l.Log.StoreLogs(entries)
}

type slowStable struct {
	raftnode.Stable
	*machine
}

func (s slowStable) Set(key, value []byte) error {
	s.fsync.wait(syncsPerWrite)
	return s.Stable.Set(key, value)
}

func (s slowStable) SetUint64(key []byte, value uint64) error {
	if string(key) == "CurrentTerm" {
		s.fsync.wait(2 * syncsPerWrite)
	}
	return s.Stable.SetUint64(key, value)
}

type slowConn struct {
	net.Conn
	*machine
}

// Read delays PostgreSQL's replies. Writes are not delayed, because pgx would then start a background read, which stops virtual time.
func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.postgres.wait(1)
	return n, err
}

func (m *machine) equip(out *daemon.Outside) {
	out.Disk = daemon.Disk{
		Log:    func(log raftnode.Log) raftnode.Log { return slowLog{log, m} },
		Stable: func(stable raftnode.Stable) raftnode.Stable { return slowStable{stable, m} },
		Probe:  func() error { m.fsync.wait(1); return nil },
	}
	dial := out.Postgres
	out.Postgres = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return slowConn{c, m}, nil
	}
}

type roughFleet struct {
	*Fleet
	machines [3]machine
	ran      *starts
}

// rough runs a test on a fleet of three daemons and an agent. It starts healthy, and the test can adjust its latencies.
func rough(t *testing.T, test func(t *testing.T, f *roughFleet)) {
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		f := &roughFleet{ran: &starts{count: map[string]int{}}}
		f.Fleet = NewWith(t, db, Options{Size: len(f.machines), Seed: 1, Outside: func(n *Node, out *daemon.Outside) {
			out.Admin, out.API = out.API, nil
			f.of(n).equip(out)
		}})
		defer f.slowDisks(0)
		f.StartAgent("agent-1", 4, f.ran.executor(time.Millisecond))
		f.awaitHealthy()
		f.pass(3 * time.Second) // Wait until the Raft followers are ready to start an early election if the leader dies.
		test(t, f)
	})
}

func (f *roughFleet) of(n *Node) *machine { return &f.machines[n.Place()] }

func (f *roughFleet) slowDisks(fsync time.Duration) {
	for i := range f.machines {
		f.machines[i].fsync.set(fsync)
	}
}

func (f *roughFleet) awaitHealthy() {
	f.t.Helper()
	f.Leader().Await("healthy", func(s healthStatus) bool { return s.Headline == health.Healthy })
}

// epoch returns the cluster's current epoch, which rises with every election and every grant of a role.
func (f *roughFleet) epoch() fsm.Epoch { return f.Leader().Coordination().View().Epoch }

// runJob submits a job through a daemon, and returns when the job has started.
func (f *roughFleet) runJob(through *Node) {
	f.t.Helper()
	before := f.ran.total()
	f.Await("the job is accepted", func() bool {
		return through.call(http.MethodPost, "/v1/runs", run("job", 1), &model.RunDocument{}) == nil
	})
	f.Await("the job starts", func() bool { return f.ran.total() > before })
}

func (n *Node) canStop(other *Node) (v clustermodel.Verdict) {
	n.fleet.t.Helper()
	n.Call(http.MethodGet, "/v1/cluster/whatif?lose="+other.Name, nil, &v)
	return v
}

// findingOf returns the status's first finding with that code, or the zero finding.
func findingOf(s healthStatus, code string) health.Finding {
	if i := slices.IndexFunc(s.Findings, func(f health.Finding) bool { return f.Code == code }); i >= 0 {
		return s.Findings[i]
	}
	return health.Finding{}
}
