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

// Blow is one fault that was drawn.
type Blow struct {
	Kind   string
	Victim int           // index of the target, modulo the number of candidates
	Lasts  time.Duration // how long the fault lasts before it is undone
	Rest   time.Duration // pause before the next fault
}

// Storm draws faults in an order that its seed determines.
type Storm struct {
	rand        *rand.Rand
	deck        *Deck[Kind]
	least, most time.Duration // range of the pause between faults
}

// NewStorm returns the storm of a seed. stream tells storms of one seed apart.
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
