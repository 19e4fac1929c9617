// This file draws faults at random as from a shuffled deck of cards, so that a short run covers every kind and a long run has the intended proportions.

package chaos

import "math/rand/v2"

// Deck picks kinds of fault in random order, like cards from a deck. The first round has each kind
// exactly once. Later rounds use the full deck, which may hold several copies of a kind.
type Deck[C any] struct {
	rand  *rand.Rand
	all   []C
	often func(C) int // returns a card's weight: the number of copies in the deck
	dealt bool
	cards []C
}

// NewDeck returns a deck from which faults are drawn in random order, like cards. The function "often"
// says how many cards the deck has for each element of "all".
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
