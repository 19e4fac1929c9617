// This file tests join tokens against competing certificates, use by the wrong node, and use after expiry.

package seeds

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
)

// These are the timeouts for one attempt to join and for requesting a token.
const (
	joinTimeout  = 20 * time.Second
	tokenTimeout = 20 * time.Second
)

// token asks one daemon after the other for a join token; "" when none gave one in time.
func (w *world) token(ctx context.Context, node string, id model.AddRequest) membership.Token {
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	for i := 0; ctx.Err() == nil; i++ {
		var added model.Added
		if _, err := w.node(i).Ask(ctx, http.MethodPost, "/v1/cluster/add", nil, id, &added); err == nil {
			return membership.Token(added.Token)
		}
		pass(ctx, tryAgain)
	}
	w.note("no token for %s in time", node)
	return ""
}

// raceForToken has three processes use one join token concurrently. The two "twins" have different certificates for the node
// that the token was issued to, and at most one of them may succeed. The "thief" has another node's certificate, and must fail.
func (w *world) raceForToken(ctx context.Context, twins [2]*bubble.Stranger, thief *bubble.Stranger) {
	token := w.token(ctx, "twins", model.AddRequest{Node: twins[0].ID})
	if token == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var results [3]error
	var racing sync.WaitGroup
	for i, racer := range []*bubble.Stranger{twins[0], twins[1], thief} {
		racing.Go(func() { results[i] = racer.Redeem(ctx, token) })
	}
	racing.Wait()
	w.note("a token was raced for: twins %v and %v, thief %v", results[0], results[1], results[2])
	if results[0] == nil && results[1] == nil {
		w.problem("two certificates of node %s were admitted with one token", twins[0].ID)
	}
	if results[2] == nil {
		w.problem("node %s was admitted with the token of node %s", thief.ID, twins[0].ID)
	}
	if decided(results[0]) && decided(results[1]) && errors.Is(results[2], store.ErrTokenNode) {
		w.tally.Add(TokenRace, 1)
	}
}

// decided reports whether a join attempt has a final result: the node was admitted, or another node had already used the token.
func decided(err error) bool { return err == nil || errors.Is(err, store.ErrTokenUsed) }

// redeemExpired redeems an expired token.
func (w *world) redeemExpired(ctx context.Context, late *bubble.Stranger) {
	const life = time.Second
	token := w.token(ctx, "late", model.AddRequest{Node: late.ID, TTL: life.String()})
	if token == "" {
		return
	}
	pass(ctx, life+3*dbclock.Step)
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	err := late.Redeem(ctx, token)
	w.note("tried to redeem an expired token: %v", err)
	switch {
	case err == nil:
		w.problem("node %s was admitted with an expired token", late.ID)
	case errors.Is(err, store.ErrTokenExpired):
		w.tally.Add(TokenExpiry, 1)
	}
}

// stranger returns a process that is not a cluster member and does nothing but try to join. It has a new node ID, or the ID of the optional argument.
func (w *world) stranger(id ...*bubble.Stranger) *bubble.Stranger {
	w.strangers++
	node := cluster.NewNodeID()
	if len(id) > 0 {
		node = id[0].ID
	}
	return w.fleet.NewStranger(node, w.strangers)
}

// note writes a line into the log of the run.
func (w *world) note(format string, args ...any) { w.log.Info(fmt.Sprintf(format, args...)) }

// problem notes a violation; the run continues and fails at its end.
func (w *world) problem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	w.log.Error(text)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.problems = append(w.problems, text)
}

// removeStrangers removes the members named "stranger-*", as an operator would. The test added them by using
// a join token concurrently, but never started them. Such unresponsive members would block every deployment.
func (w *world) removeStrangers() {
	for _, n := range w.fleet.Nodes {
		for _, m := range n.Coordination().View().Members {
			if !n.Running() || !strings.HasPrefix(m.Name, "stranger-") {
				continue
			}
			w.removedStranger = true
			w.note("removal of %s on %s: %v", m.Name, n.Name, w.removeMember(w.ctx, n.Coordination(), m.Node))
		}
	}
}
