// This file draws faults at random as from a shuffled deck of cards, so that a short run covers every kind and a long run has the intended proportions.

package chaos

import "math/rand/v2"

// Deck draws fault kinds like cards, in an order determined by its random source. It first deals one
// card of each kind, and then whole shuffled decks.
type Deck[C any] struct {
	rand  *rand.Rand
	all   []C
	often func(C) int // returns how many copies of a card the deck contains
	dealt bool
	cards []C
}

// NewDeck returns a deck from which faults are drawn like cards. Each kind of fault appears often(kind) times.
func NewDeck[C any](r *rand.Rand, all []C, often func(C) int) *Deck[C] {
	return &Deck[C]{rand: r, all: all, often: often}
}

// Deal returns the next card.
func (d *Deck[C]) Deal() C {
	if len(d.cards) == 0 {
		for _, c := range d.all {
			n := 1
			if d.dealt {
				n = d.often(c)
			}
			for range n {
				d.cards = append(d.cards, c)
			}
		}
		d.dealt = true
		d.rand.Shuffle(len(d.cards), func(i, j int) { d.cards[i], d.cards[j] = d.cards[j], d.cards[i] })
	}
	next := d.cards[0]
	d.cards = d.cards[1:]
	return next
}
