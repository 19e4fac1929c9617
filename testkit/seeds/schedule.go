// Package seeds runs a fleet of real daemons in virtual time, injects faults that are drawn from a seed, and checks the
// result.
//
// schedule.go draws the faults, nemesis.go carries them out, traffic.go keeps the fleet busy, verdict.go checks the
// result, and keep.go saves the evidence of a failed run. run.go calls them in order.
package seeds

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/testkit/netsim"
)

// Kind is one kind of fault.
type Kind string

// These are the kinds of fault. Loss through Delay are network conditions that affect every link for the whole fault
// phase. The others are injected by a Step.
const (
	Loss      Kind = "loss"
	Duplicate Kind = "duplication"
	Reorder   Kind = "reordering"
	Delay     Kind = "delay"

	Cut         Kind = "link cut"
	CutOneWay   Kind = "link cut one way"
	Isolate     Kind = "daemon isolated"
	CutAgent    Kind = "agent cut off"
	Stop        Kind = "daemon stopped"
	Kill        Kind = "daemon killed"
	KillAgent   Kind = "agent killed"
	LoseDisk    Kind = "disk lost"
	SlowLog     Kind = "log slow"
	FailingLog  Kind = "log failing"
	HungLog     Kind = "log hung"
	CrashActor  Kind = "actor killed"
	TokenRace   Kind = "token raced for"
	TokenExpiry Kind = "token expired"
	Transfer    Kind = "hand-over"
	CutTransfer Kind = "hand-over cut"

	shortPause Kind = "daemon paused"
	slowLinks  Kind = "links slow"
	slowDisks  Kind = "all disks slow"
)

// Leader is the value of Step.Who that selects the daemon that leads at that time.
const Leader = -1

// Step is one scheduled fault, with its time, target and duration.
type Step struct {
	At    time.Duration // the time after the start of the traffic
	Lasts time.Duration // how long the fault lasts before it is undone; 0 when there is nothing to undo
	Kind  Kind
	Who   int           // Who is the fault's target: a node's index, or Leader. If that node is not eligible for the fault, the next one is used.
	Other int           // Other selects the second node of a network partition, as an offset from the first node's index.
	Share float64       // for FailingLog, the fraction of writes that fail
	By    time.Duration // for SlowLog, the maximum delay
	Pick  uint64        // selects the victim of CrashActor, CutAgent and KillAgent, the direction of CutOneWay, and the delay of CutTransfer
}

// Schedule lists all faults that are injected into one fleet. It is determined by the seed alone.
type Schedule struct {
	Seed    uint64
	Length  time.Duration // duration of the fault phase
	Weather netsim.Weather
	Steps   []Step // sorted by time
}

// faultLimits limits how often a kind of fault is drawn and how long it lasts.
type faultLimits struct {
	kind           Kind
	most           int // the maximum number of such faults in a one-minute schedule
	atLeast, under time.Duration
}

func stepLimits() []faultLimits {
	return []faultLimits{
		{Cut, 6, 2 * time.Second, 8 * time.Second},
		{CutOneWay, 6, 2 * time.Second, 8 * time.Second},
		{Isolate, 4, 2 * time.Second, 10 * time.Second},
		{CutAgent, 3, 3 * time.Second, 25 * time.Second}, // This fault may last longer than a lease.
		{Stop, 4, time.Second, 8 * time.Second},
		{Kill, 4, time.Second, 8 * time.Second},
		{KillAgent, 3, time.Second, 6 * time.Second},
		{LoseDisk, 1, 2 * time.Second, 6 * time.Second}, // At most one, because losing two of three disks could lose committed entries.
		{SlowLog, 4, 3 * time.Second, 10 * time.Second},
		{FailingLog, 4, 2 * time.Second, 8 * time.Second},
		{HungLog, 1, 15 * time.Second, 16 * time.Second}, // This fault lasts longer than the Raft engine tolerates a hanging disk.
		{CrashActor, 8, 0, 0},
		{TokenRace, 1, 0, 0},
		{TokenExpiry, 1, 0, 0},
		{Transfer, 4, 0, 0},
		{CutTransfer, 4, time.Second, 6 * time.Second},
		{shortPause, 12, 150 * time.Millisecond, 1200 * time.Millisecond},
		{slowLinks, 2, 5 * time.Second, 45 * time.Second}, // The fault lasts long enough for the other daemons to classify the slowed daemon as sick.
		{slowDisks, 1, 5 * time.Second, 45 * time.Second},
	}
}

// Kinds lists every kind of fault.
func Kinds() []Kind {
	all := []Kind{Loss, Duplicate, Reorder, Delay}
	for _, s := range stepLimits() {
		all = append(all, s.kind)
	}
	return all
}

// half is the probability that a schedule includes each kind of fault. Always including every kind
// would hide bugs that appear only when one kind occurs alone.
const half = 0.5

// Draw generates the fault schedule of a seed.
func Draw(seed uint64, length time.Duration) Schedule {
	rnd := rand.New(rand.NewPCG(seed, 0x4831))
	s := Schedule{Seed: seed, Length: length}
	share := func(most float64) float64 {
		if rnd.Float64() < half {
			return 0
		}
		return most * (0.1 + 0.9*rnd.Float64())
	}
	s.Weather = netsim.Weather{Loss: share(0.10), Duplicate: share(0.25), Reorder: share(0.25), HoldBack: 50 * time.Millisecond}
	s.Weather.Slow = time.Duration(share(float64(40 * time.Millisecond)))
	for _, k := range stepLimits() {
		drawn, most := rnd.Float64() < half, max(1, int(float64(k.most)*length.Minutes()+0.5))
		for n := 1 + rnd.IntN(most); drawn && n > 0; n-- {
			s.Steps = append(s.Steps, draw(rnd, k, length))
		}
	}
	slices.SortStableFunc(s.Steps, func(a, b Step) int { return cmp.Compare(a.At, b.At) })
	return s
}

func draw(rnd *rand.Rand, k faultLimits, length time.Duration) Step {
	step := Step{
		At: time.Duration(rnd.Float64() * float64(length)).Round(time.Millisecond), Kind: k.kind,
		Who: rnd.IntN(8), Other: 1 + rnd.IntN(8), Pick: rnd.Uint64(),
		Lasts: k.atLeast + time.Duration(rnd.Float64()*float64(k.under-k.atLeast)).Round(time.Millisecond),
		Share: 0.2 + 0.8*rnd.Float64(), By: time.Duration(50+rnd.IntN(1450)) * time.Millisecond,
	}
	if rnd.Float64() < half { // Prefer the leader as the victim, because most bugs involve it.
		step.Who = Leader
	}
	return step
}

// lag is the delay of slowLinks in each direction: up to 150 ms.
func (s Step) lag() time.Duration { return s.By / 10 }

// Drawn counts the schedule's faults by kind. Each step counts once, and so does each enabled network condition, such as packet loss.
func (s Schedule) Drawn() map[Kind]int {
	drawn := map[Kind]int{}
	for kind, there := range map[Kind]bool{
		Loss: s.Weather.Loss > 0, Duplicate: s.Weather.Duplicate > 0, Reorder: s.Weather.Reorder > 0, Delay: s.Weather.Slow > 0,
	} {
		if there {
			drawn[kind] = 1
		}
	}
	for _, step := range s.Steps {
		drawn[step.Kind]++
	}
	return drawn
}

// drawnSteps counts the schedule's faults by kind, like Drawn, but omits packet loss, duplication, reordering and delay.
func (s Schedule) drawnSteps() map[Kind]int {
	drawn := s.Drawn()
	for _, weather := range []Kind{Loss, Duplicate, Reorder, Delay} {
		delete(drawn, weather)
	}
	return drawn
}

// String prints the schedule, a line for each step.
func (s Schedule) String() string {
	var b strings.Builder
	w := s.Weather
	fmt.Fprintf(&b, "seed %d, %s of faults; on every link: loss %.1f %%, duplication %.1f %%, reordering %.1f %% by up to %s, up to %s slower\n",
		s.Seed, s.Length, 100*w.Loss, 100*w.Duplicate, 100*w.Reorder, w.HoldBack, w.Slow.Round(time.Millisecond))
	for _, step := range s.Steps {
		fmt.Fprintf(&b, "  %s\n", step)
	}
	return b.String()
}

func (s Step) String() string {
	who := fmt.Sprintf("place %d", s.Who)
	if s.Who == Leader {
		who = "the leader"
	}
	text := fmt.Sprintf("%8.3fs  %-16s  %s", s.At.Seconds(), s.Kind, who)
	switch s.Kind {
	case Cut, CutOneWay:
		text += fmt.Sprintf(" and %d further on", s.Other)
	case FailingLog:
		text += fmt.Sprintf(", %.0f %% of the writes", 100*s.Share)
	case slowLinks:
		text += fmt.Sprintf(", by %s", s.lag())
	case SlowLog, slowDisks:
		text += fmt.Sprintf(", by up to %s", s.By)
	case CrashActor:
		text += fmt.Sprintf(", number %d", s.Pick%1000)
	}
	if s.Lasts > 0 {
		text += fmt.Sprintf(", for %.3fs", s.Lasts.Seconds())
	}
	return text
}
