// This file computes Patroni's timers. Patroni takes them only from the settings in etcd, and not from its own file.

package patroni

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// timers holds Patroni's timers in seconds. An empty one is not set.
type timers struct {
	TTL          json.Number `json:"ttl,omitempty" yaml:"ttl"`
	LoopWait     json.Number `json:"loop_wait,omitempty" yaml:"loop_wait"`
	RetryTimeout json.Number `json:"retry_timeout,omitempty" yaml:"retry_timeout"`
	StartTimeout json.Number `json:"primary_start_timeout,omitempty" yaml:"primary_start_timeout"`
	StopTimeout  json.Number `json:"primary_stop_timeout,omitempty" yaml:"primary_stop_timeout"`
	// TimersFromFolder lists the timers that the fleet's folder has set, so that their removal there is noticed.
	TimersFromFolder *string `json:"forgeyard_timers,omitempty" yaml:"forgeyard_timers"`
}

// timer describes one field of timers.
type timer struct {
	name         string
	usual, least int
	value        *json.Number
}

// list describes the fields of t. The usual lease is the shortest that Patroni allows, and decides for how long writes
// fail after the primary has lost its power. A primary that cannot start after a crash is replaced after StartTimeout.
func (t *timers) list() []timer {
	return []timer{
		{"ttl", 20, 20, &t.TTL},
		{"loop_wait", 5, 1, &t.LoopWait},
		{"retry_timeout", 5, 3, &t.RetryTimeout},
		{"primary_start_timeout", 15, 0, &t.StartTimeout},
		{"primary_stop_timeout", 0, 0, &t.StopTimeout},
	}
}

func number(seconds int) json.Number { return json.Number(strconv.Itoa(seconds)) }

func secondsOf(n json.Number) int {
	seconds, _ := strconv.Atoi(string(n)) // The callers have made it with number.
	return seconds
}

// shortestTTL returns the lease in which Patroni can still retry twice. With a shorter one it lowers the other timers.
func (t timers) shortestTTL() int { return secondsOf(t.LoopWait) + 2*secondsOf(t.RetryTimeout) }

// otherSharedSettings lists the further settings that have no effect in Patroni's own file.
var otherSharedSettings = []string{
	"master_start_timeout", "master_stop_timeout", "member_slots_ttl", "maximum_lag_on_failover",
	"maximum_lag_on_syncnode", "max_timelines_history", "check_timeline", "failsafe_mode", "synchronous_mode",
	"synchronous_mode_strict", "synchronous_node_count", "slots", "ignore_slots", "standby_cluster", "pause",
}

// timersOf returns the timers that the folder asks for. If it asks for something that cannot take effect, timersOf
// returns an error together with usable timers, so that a recovery can go on.
func timersOf(p setup.Patroni) (t timers, problem error) {
	var named []string
	for _, timer := range t.list() {
		*timer.value = number(timer.usual)
		given := fieldOf(&p.Extra, timer.name)
		if given == nil {
			continue
		}
		seconds, err := strconv.Atoi(given.Value)
		if err != nil || seconds < timer.least {
			problem = fmt.Errorf("%s must be a whole number of seconds, and at least %d", timer.name, timer.least)
			continue
		}
		*timer.value, named = number(seconds), append(named, timer.name)
	}
	t.TimersFromFolder = new(strings.Join(named, " "))
	if shortest := t.shortestTTL(); secondsOf(t.TTL) < shortest {
		t.TTL = number(shortest)
		problem = fmt.Errorf("ttl must be at least %d, which is loop_wait plus twice retry_timeout", shortest)
	}
	for _, name := range otherSharedSettings {
		if fieldOf(&p.Extra, name) != nil {
			problem = fmt.Errorf("%s has no effect there, and only patronictl edit-config can change it", name)
		}
	}
	if bootstrap := fieldOf(&p.Extra, "bootstrap"); bootstrap != nil {
		first := cmp.Or(fieldOf(bootstrap, "dcs"), &yaml.Node{})
		for _, timer := range t.list() {
			if fieldOf(first, timer.name) != nil {
				problem = fmt.Errorf("%s has no effect below bootstrap, so write it directly under extra", timer.name)
			}
		}
	}
	return t, problem
}

// changeOfTimers returns the change that gives the cluster the folder's timers, and the usual ones that it lacks. It
// leaves alone what somebody has set with patronictl, unless the folder names it too.
func changeOfTimers(p setup.Patroni, have shared) (change shared, needed bool) {
	want, _ := timersOf(p) // planUpdate reports the problem.
	ours := strings.Fields(valueOf(have.TimersFromFolder) + " " + *want.TimersFromFolder)
	change.timers = want
	for i, timer := range change.list() {
		present, err := strconv.Atoi(string(*have.list()[i].value))
		if err == nil && !slices.Contains(ours, timer.name) {
			*timer.value = number(present)
		}
	}
	change.TTL = number(max(secondsOf(change.TTL), change.shortestTTL()))
	isSame := func(a, b timer) bool { return *a.value == *b.value }
	sameNames := valueOf(have.TimersFromFolder) == *want.TimersFromFolder
	return change, !sameNames || !slices.EqualFunc(change.list(), have.list(), isSame)
}
