// This file simulates a slow, failing or hanging disk under Raft's log, stable store and snapshots.

package seeds

import (
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
)

// stopping is a time longer than any daemon needs to stop, even if its disk hangs.
const stopping = 15 * time.Second

var errDisk = errors.New("the disk fails, as was ordered")

// disk holds the storage faults of the node at one index. They persist across restarts of the daemon.
type disk struct {
	mu   sync.Mutex
	rnd  *rand.Rand
	slow time.Duration // maximum extra delay of a write
	fail float64       // this share of the writes fails
	hang chan struct{} // if not nil, writes block until this channel is closed
	over time.Time     // when the last hang finished

	slowed, failed, hung int // numbers of affected writes
}

func newDisk(seed uint64, place int) *disk {
	return &disk{rnd: rand.New(rand.NewPCG(seed, uint64(place)))}
}

// below returns the wrappers that inject this disk's faults, for daemon.Outside.Disk.
func (d *disk) below() daemon.Disk {
	return daemon.Disk{
		Log:       func(log raftnode.Log) raftnode.Log { return sickLog{log, d} },
		Stable:    func(stable raftnode.Stable) raftnode.Stable { return sickStable{stable, d} },
		Snapshots: func(snapshots raftnode.Snapshots) raftnode.Snapshots { return sickSnapshots{snapshots, d} },
		Probe:     d.write,
	}
}

type sickLog struct {
	raftnode.Log
	disk *disk
}

func (l sickLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

func (l sickLog) StoreLogs(entries []*raft.Log) error {
	if err := l.disk.write(); err != nil {
		return err
	}
	return l.Log.StoreLogs(entries)
}

func (l sickLog) DeleteRange(low, high uint64) error {
	if err := l.disk.write(); err != nil {
		return err
	}
	return l.Log.DeleteRange(low, high)
}

// sickStable injects disk faults into Raft's stable store, which holds the current term and vote.
type sickStable struct {
	raftnode.Stable
	disk *disk
}

func (s sickStable) Set(key, value []byte) error {
	if err := s.disk.write(); err != nil {
		return err
	}
	return s.Stable.Set(key, value)
}

func (s sickStable) SetUint64(key []byte, value uint64) error {
	if err := s.disk.write(); err != nil {
		return err
	}
	return s.Stable.SetUint64(key, value)
}

type sickSnapshots struct {
	raftnode.Snapshots
	disk *disk
}

func (s sickSnapshots) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	if err := s.disk.write(); err != nil {
		return nil, err
	}
	sink, err := s.Snapshots.Create(version, index, term, conf, confIndex, t)
	if err != nil {
		return nil, err
	}
	return &sickSink{SnapshotSink: sink, disk: s.disk}, nil
}

type sickSink struct {
	raft.SnapshotSink
	disk   *disk
	closed bool
}

// Close completes the snapshot or discards it. Further calls do nothing.
func (s *sickSink) Close() error {
	if s.closed {
		return nil
	}
	s.closed = true
	if err := s.disk.write(); err != nil {
		return errors.Join(err, s.Cancel())
	}
	return s.SnapshotSink.Close()
}

// write applies the current faults to one write.
func (d *disk) write() error {
	d.mu.Lock()
	hang, late, fails := d.hang, time.Duration(d.rnd.Float64()*float64(d.slow)), d.rnd.Float64() < d.fail
	switch {
	case hang != nil:
		d.hung++
	case fails:
		d.failed++
	case late > 0:
		d.slowed++
	}
	d.mu.Unlock()
	switch {
	case hang != nil:
		<-hang
		return errDisk
	case fails:
		return errDisk
	case late > 0:
		<-time.After(late)
	}
	return nil
}

// set changes the disk's faults.
func (d *disk) set(change func(*disk)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change(d)
}

// startHanging blocks all later writes until the release method is called.
func (d *disk) startHanging() {
	d.set(func(d *disk) {
		if d.hang == nil {
			d.hang = make(chan struct{})
		}
	})
}

// release clears the disk's simulated hang. The writes that were blocked fail, and later writes succeed.
func (d *disk) release() {
	d.set(func(d *disk) {
		if d.hang != nil {
			close(d.hang)
			d.hang, d.over = nil, time.Now()
		}
	})
}

// counts says how many writes were slow, failed and hung so far.
func (d *disk) counts() (slowed, failed, hung int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.slowed, d.failed, d.hung
}

// hungLately reports whether disk writes are hanging now, or hung recently enough to have delayed a daemon that has just shut down.
func (d *disk) hungLately() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hang != nil || time.Since(d.over) < stopping
}

// hanging reports whether writes wait now.
func (d *disk) hanging() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hang != nil
}

// stores reports whether the simulated disk currently completes writes, even if slowly.
func (d *disk) stores() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hang == nil && d.fail == 0
}
