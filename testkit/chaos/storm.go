// This file draws faults from a seed: their kind, target and duration, and the pause after each.

package chaos

import (
	"math/rand/v2"
	"time"
)

// Kind is one kind of fault.
type Kind struct {
	Name           string
	Often          int           // the relative frequency with which the kind is drawn
	AtLeast, Under time.Duration // the range of the fault's duration
}

// Blow is one randomly drawn fault, with its target and duration.
type Blow struct {
	Kind   string
	Victim int           // index of the target, modulo the number of candidates
	Lasts  time.Duration // how long the fault lasts before it is undone
	Rest   time.Duration // pause before the next fault
}

// Storm is a generator of random faults, whose sequence is determined by its seed.
type Storm struct {
	rand        *rand.Rand
	deck        *Deck[Kind]
	least, most time.Duration // range of the pause between faults
}

// NewStorm returns a fault generator for a seed. The parameter stream selects one of several independent sequences for the same seed.
func NewStorm(seed, stream uint64, leastRest, mostRest time.Duration, kinds []Kind) *Storm {
	r := rand.New(rand.NewPCG(seed, stream))
	return &Storm{rand: r, deck: NewDeck(r, kinds, func(k Kind) int { return k.Often }), least: leastRest, most: mostRest}
}

// Next draws the next fault.
func (s *Storm) Next() Blow {
	k := s.deck.Deal()
	return Blow{Kind: k.Name, Victim: int(s.rand.Uint32() >> 1), Lasts: s.between(k.AtLeast, k.Under), Rest: s.between(s.least, s.most)}
}

func (s *Storm) between(least, most time.Duration) time.Duration {
	return least + time.Duration(s.rand.Int64N(int64(most-least)+1))
}
