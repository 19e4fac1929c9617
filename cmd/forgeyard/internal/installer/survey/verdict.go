// This file collects what is wrong with all machines, so that the user hears of it at once.

package survey

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
)

// ErrUnfit means that a machine cannot take its part in the fleet.
var ErrUnfit = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-FLEET-014", Message: "a machine is not ready for the fleet",
	Hint: "correct that, and repeat the command",
}

// Verdict is the result of a survey.
type Verdict struct {
	Problems []string `json:"problems,omitempty"`
	Firewall []Rules  `json:"firewall,omitempty"`
	Notes    []string `json:"notes,omitempty"`
}

// Rules lists the commands that add what one machine's ufw lacks.
type Rules struct {
	Host     string   `json:"host"`
	Commands []string `json:"commands"`
}

// Judge decides whether machines fit.
func Judge(machines []Machine, n Needs, replies Replies) (v Verdict) {
	allReached := !slices.ContainsFunc(machines, func(m Machine) bool { return m.Unreachable != "" })
	for _, m := range machines {
		if m.Authority != "" && m.Authority == n.Authority {
			n.stored = max(n.stored, m.Stored)
		}
	}
	for _, m := range machines {
		v.Refuse(m.Host, m.problems(n)...)
		if allReached {
			v.checkPorts(m, n, replies)
		}
	}
	return v
}

// Refuse adds problems of a machine.
func (v *Verdict) Refuse(host string, problems ...string) {
	for _, problem := range problems {
		v.Problems = append(v.Problems, host+": "+problem)
	}
}

func (v *Verdict) addRules(host string, commands ...string) {
	if len(commands) == 0 {
		return
	}
	if len(v.Firewall) == 0 || v.Firewall[len(v.Firewall)-1].Host != host {
		v.Firewall = append(v.Firewall, Rules{Host: host})
	}
	last := &v.Firewall[len(v.Firewall)-1]
	last.Commands = append(last.Commands, commands...)
}

// Refusal is the error of a Verdict. The command prints its rules before the error.
type Refusal struct {
	Verdict
	cause error
}

func (r *Refusal) Error() string { return r.cause.Error() }
func (r *Refusal) Unwrap() error { return r.cause }

// Err returns a *Refusal unless all machines fit.
func (v Verdict) Err() error {
	switch {
	case len(v.Problems) == 1:
		return &Refusal{v, ErrUnfit.Because("%s", v.Problems[0])}
	case v.Problems != nil:
		return &Refusal{v, ErrUnfit.Because("not all machines are ready:\n  %s", strings.Join(v.Problems, "\n  "))}
	case v.Firewall != nil:
		var hosts []string
		for _, rules := range v.Firewall {
			hosts = append(hosts, rules.Host)
		}
		cause := fmt.Sprintf("ufw lacks rules on %s; nothing was changed", strings.Join(hosts, ", "))
		return &Refusal{v, ErrUnfit.Because("%s", cause).Hinted("add the rules above, and repeat the command")}
	}
	return nil
}
