// Package raftnode implements [cluster.Backend] with hashicorp/raft, for fleets of one or more daemons.
//
// A [Node] replicates the state machine of package fsm, publishes views of it, and tells its caller whether it leads and
// whether its view is current. DESIGN.md describes its parts and the reasons for their design.
package raftnode

import (
	"errors"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
)

// Node is one member of a Raft cluster. All of its methods are safe for concurrent use.
type Node struct {
	cfg Config

	// These are the components that the exported methods delegate to. Each refers only to the components listed before
	// it, and never to the Node. The monitor and compaction run only in the background, so they are not listed.
	life       *lifecycle
	conditions *conditionBoard
	replica    *replica
	lib        *library
	leadership *leadership
	membership *membership
	proposer   *proposer
	contact    *contact
	election   *election

	closeOnce sync.Once
	closeErr  error
}

var _ cluster.Backend = (*Node)(nil)

// Open starts a node. If its store fails a check, Open returns a StorageFailure error with a specific code and changes
// no file. A node that has no state and is not told to Bootstrap waits to be added; it never founds a cluster by itself.
func Open(cfg Config) (*Node, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	store, err := openStore(cfg)
	if err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg}
	n.life = newLifecycle(&n.cfg)
	if err := n.start(store); err != nil {
		n.life.stop()
		return nil, errors.Join(err, store.Close())
	}
	return n, nil
}

// start builds the node's components in dependency order, and then starts their goroutines. If it fails, no goroutine has been started.
func (n *Node) start(store *storage.Store) error {
	// Each of these values is shared by two components of the node. Creating them here avoids circular references between the components.
	confirmed := new(confirmation)
	growth := newLogGrowth(n.cfg.Snapshots.Bytes)
	memberReports := reports.NewStore()
	n.conditions = newConditionBoard(n.cfg.Timers)

	n.replica = newReplica(&n.cfg, n.life, store, confirmed.appliedTo)
	stores, err := n.replica.libraryStores(growth)
	if err != nil {
		return err
	}
	if n.lib, err = startLibrary(&n.cfg, n.replica.machine, stores); err != nil {
		return err
	}
	n.leadership = newLeadership(n.replica, n.lib, n.conditions, memberReports)
	n.membership = newMembership(n.leadership)
	n.proposer = newProposer(n.membership, memberReports)
	n.contact = newContact(n.proposer, confirmed)
	n.election = newElection(n.membership, n.conditions)

	n.replica.start()
	n.leadership.start()
	n.proposer.start()
	n.contact.start()
	n.election.start()
	newMonitor(n.contact).start()
	newCompaction(n.replica, n.lib, growth).start()
	return nil
}

// LostFile returns the path of a Raft storage file that was deleted or replaced while the node was running, or "" if there is none.
// The node would be unable to restart without that file. The check runs every few seconds, and only if Config.ProbeDisk is set.
func (n *Node) LostFile() string {
	if path := n.replica.lostFile.Load(); path != nil {
		return *path
	}
	return ""
}

// Close implements [cluster.Backend]. If the disk hangs, it returns ErrStoreStalled after a timeout, and the files are
// closed in the background once the disk recovers.
func (n *Node) Close() error {
	n.closeOnce.Do(func() { n.closeErr = n.shutdown() })
	return n.closeErr
}

func (n *Node) shutdown() error {
	n.lib.drain()
	n.life.stop()
	n.life.loops.Wait()
	done := make(chan error, 1)
	timedOut := make(chan struct{})
	// Close the store in a goroutine, so that shutdown can time out if the disk hangs. The goroutine still closes the store
	// once the disk recovers, so that another process can open it. After a timeout, it logs any error instead of returning it.
	go func() {
		err := n.lib.shutdown()
		n.life.diskLoops.Wait()
		err = errors.Join(err, n.replica.close())
		select {
		case <-timedOut:
			n.cfg.Logger.Warn("the Raft engine has finally stopped, later than its shutdown timeout", "error", err)
		default:
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(closeBound):
		close(timedOut)
		return ErrStoreStalled.Because("the Raft engine did not stop within %s", closeBound)
	}
}
