// This file limits how many different wrong tokens each visitor may try.

package visitor

import (
	"crypto/sha256"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// A visitor may try Burst wrong tokens at once, and after that one per Interval.
const (
	Burst    = 10
	Interval = 10 * time.Second
)

// maxVisitors and maxTokens limit how many visitors Guesses tracks, and how many tried tokens it
// remembers for each. The oldest token is forgotten first.
const maxVisitors, maxTokens = 8192, 16

// Guesses counts wrong tokens. Its zero value is ready to use, and it is safe for concurrent use.
//
// A token that a visitor has already tried does not count as a guess. So a script with a revoked token does not use up the
// limit, and somebody who shares an address with a guesser can continue to work.
type Guesses struct {
	mu       sync.Mutex
	visitors map[netip.Prefix]*history
}

type digest [sha256.Size]byte

// history holds the tokens that one visitor has tried. Valid and wrong tokens are in separate lists, so that guesses cannot evict a valid one.
type history struct {
	allowance    *rate.Limiter
	valid, wrong []digest
	seenAt       time.Time
}

// Begin rate-limits token guessing. It reports whether the caller may verify a token from address now. If so, the caller must then call
// done with the result. The attempt is charged up front, so that parallel guesses are limited too, and is refunded if the token is valid.
func (g *Guesses) Begin(address netip.Addr, token string, now time.Time) (done func(valid bool), allowed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	h, tried := g.historyOf(address, now), digest(sha256.Sum256([]byte(token)))
	if slices.Contains(h.valid, tried) || slices.Contains(h.wrong, tried) {
		return func(bool) {}, true
	}
	if !h.allowance.AllowN(now, 1) {
		return nil, false
	}
	// Record the token as a wrong guess even before verifying it, so that concurrent requests with the same token count only once.
	h.wrong = remember(h.wrong, tried)
	return func(valid bool) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if valid {
			h.valid = remember(h.valid, tried)
			h.allowance.AllowN(now, -1)
		}
	}, true
}

func remember(list []digest, d digest) []digest {
	return append(list[max(0, len(list)-maxTokens+1):], d)
}

// historyOf returns a visitor's history. It treats an IPv6 /64 network as one visitor, because a machine can choose any address in it.
func (g *Guesses) historyOf(address netip.Addr, now time.Time) *history {
	network, _ := address.Prefix(min(address.BitLen(), 64)) // The error is ignored, because the prefix length never exceeds the address's.
	h := g.visitors[network]
	if h == nil {
		g.makeRoom()
		h = &history{allowance: rate.NewLimiter(rate.Every(Interval), Burst)}
		g.visitors[network] = h
	}
	h.seenAt = now
	return h
}

// makeRoom evicts the least recently seen visitor if the table is full.
func (g *Guesses) makeRoom() {
	if g.visitors == nil {
		g.visitors = map[netip.Prefix]*history{}
	}
	if len(g.visitors) < maxVisitors {
		return
	}
	var oldest netip.Prefix
	var seenAt time.Time
	for network, h := range g.visitors {
		if seenAt.IsZero() || h.seenAt.Before(seenAt) {
			oldest, seenAt = network, h.seenAt
		}
	}
	delete(g.visitors, oldest)
}
