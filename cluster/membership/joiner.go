// This file contains the new node's side of joining: find the leader, redeem the token, then request the log until it arrives.

package membership

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Joiner performs the steps by which a new node joins the cluster.
type Joiner struct {
	Control Control
	Seeds   []string   // the addresses of one or more existing members
	Member  fsm.Member // this node's description of itself
	Logger  *slog.Logger
}

const (
	joinPauseMin = 200 * time.Millisecond
	joinPauseMax = 5 * time.Second
	joinCall     = 5 * time.Second
	maxRedirects = 3
)

// Join redeems the join token, and returns a view that lists the members that this node may now trust. It keeps trying all
// seed addresses until ctx is done, but fails immediately if the leader rejects the token or the node's id. If one seed
// refuses (JoinRejected, IncompatibleVersion), Join continues as long as another reachable seed might admit the node.
func (j *Joiner) Join(ctx context.Context, token Token) (fsm.View, error) {
	if err := token.Check(); err != nil {
		return fsm.View{}, err
	}
	return j.repeat(ctx, joinRequest{Step: stepRedeem, Token: string(token), Member: j.Member}, func(fsm.View) bool { return true })
}

// Settle completes a join, including one that a crash interrupted after Join. It repeatedly asks the leader for the Raft log until
// joined() returns true. Each reply contains a view, which is passed to admitted(), so a node restarted without its join token learns
// which members to trust. Settle returns JoinRejected if this node has received the log before, because that means it has lost its data.
func (j *Joiner) Settle(ctx context.Context, admitted func(fsm.View), joined func() bool) error {
	_, err := j.repeat(ctx, joinRequest{Step: stepListen, Member: j.Member}, func(v fsm.View) bool {
		admitted(v)
		return joined()
	})
	if joined() {
		return nil // Ignore any error, because the node has received the Raft log in the meantime and so has joined.
	}
	return err
}

// CheckNoCluster returns an error if any seed node already belongs to a cluster, because bootstrapping a second cluster would
// split the fleet. It asks all seed nodes concurrently. Those that have not answered or finished starting within 5 s are ignored.
func (j *Joiner) CheckNoCluster(ctx context.Context) error {
	call, cancel := context.WithTimeout(ctx, joinCall)
	defer cancel()
	found := make(chan error, len(j.Seeds))
	var asked tasks.Children
	for _, seed := range j.Seeds {
		asked.Go(func() {
			if err := j.look(call, seed); err != nil {
				found <- err
				cancel() // One seed that belongs to a cluster settles the question, so cancel the other requests.
			}
		})
	}
	asked.Wait()
	select {
	case err := <-found:
		return err
	default:
		return ctx.Err()
	}
}

// look asks the node at the seed address whether it already belongs to a cluster, and returns
// ErrClusterExists if so. It retries while that node is still starting.
func (j *Joiner) look(ctx context.Context, seed string) error {
	for {
		var reply joinReply
		peer, err := j.Control.CallAddr(ctx, seed, transport.FamilyControl, methodJoin, joinRequest{Step: stepLook, Member: j.Member}, &reply)
		switch {
		case peer.Node() == j.Member.Node:
			return nil
		case err == nil && reply.View.Initialised():
			return ErrClusterExists.Because("seed %s (node %s) belongs to cluster %s", seed, peer.Node(), reply.View.ClusterID)
		case !errors.Is(err, &transport.Error{Code: transport.CodeStarting}):
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(joinPauseMin):
		}
	}
}

func (j *Joiner) repeat(ctx context.Context, req joinRequest, done func(fsm.View) bool) (fsm.View, error) {
	pause := backoff.Pause{First: joinPauseMin, Limit: joinPauseMax}
	for {
		v, err := j.askAny(ctx, req)
		if err == nil && done(v) {
			return v, nil
		}
		if err != nil && final(err) {
			return fsm.View{}, err
		}
		wait := joinPauseMin
		if err == nil {
			pause.Reset()
		} else {
			wait = pause.Next()
			if j.Logger != nil {
				j.Logger.Info("joining the cluster has not succeeded yet", "error", err, "again_in", wait)
			}
		}
		if ended := backoff.Sleep(ctx, wait); ended != nil {
			return fsm.View{}, errors.Join(err, ended)
		}
	}
}

// final reports whether an error is permanent, so that retrying the same seed is pointless.
func final(err error) bool {
	k := cluster.KindOf(err)
	return k == cluster.JoinRejected || k == cluster.IncompatibleVersion
}

// verdict reports whether a join error is final, so that trying another seed address is pointless. It is final
// if the leader rejected the token or the node id, or if that id was removed from the cluster. Other permanent
// errors concern only one seed, which may belong to another cluster or run an older Forgeyard version.
func verdict(err error) bool {
	var told *transport.WireError // This type of error comes from the peer's handler, and not from the transport.
	judged := errors.As(err, &told) && cluster.KindOf(err) == cluster.JoinRejected
	return judged || errors.Is(err, &transport.Error{Code: transport.CodeRemoved})
}

// askAny sends the join request to each seed in turn, following redirects to the leader. A permanent error from one seed
// does not stop it from trying the others. It returns such an error only if no other node replied with a retryable one.
func (j *Joiner) askAny(ctx context.Context, req joinRequest) (fsm.View, error) {
	var refused, hope error
	last := error(ErrNoSeed.Because("no seed address to join through is configured"))
	for _, seed := range j.Seeds {
		v, answered, err := j.ask(ctx, seed, req)
		switch {
		case err == nil || verdict(err):
			return v, err
		case !final(err):
			last = err
			if answered {
				hope = err
			}
		case refused == nil:
			refused = err
		}
	}
	switch {
	case refused == nil:
		return fsm.View{}, last
	case hope == nil:
		return fsm.View{}, refused
	}
	return fsm.View{}, errors.Join(hope, refused) // The retryable error comes first, so that it determines the error's kind. The log shows both.
}

// ask sends req to addr and follows redirects. The result named "answered" is true if a node other than this one replied.
func (j *Joiner) ask(ctx context.Context, addr string, req joinRequest) (_ fsm.View, answered bool, _ error) {
	for range maxRedirects {
		var reply joinReply
		call, cancel := context.WithTimeout(ctx, joinCall)
		peer, err := j.Control.CallAddr(call, addr, transport.FamilyControl, methodJoin, req, &reply)
		cancel()
		answered = answered || !peer.Node().IsZero() && peer.Node() != j.Member.Node
		if err != nil {
			return fsm.View{}, answered, raftnode.CallError(err)
		}
		if reply.Leader.IsZero() {
			return reply.View, true, nil
		}
		addr = string(reply.Endpoint)
	}
	return fsm.View{}, answered, cluster.ErrNotLeader.Because("the members do not agree on a leader yet")
}
