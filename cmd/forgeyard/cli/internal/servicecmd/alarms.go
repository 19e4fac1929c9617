// This file says in an environment's status which of its alarms are open.

package servicecmd

import (
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// problemsShown limits the problems that the status lists below an alarm. Doctor has all of them.
const problemsShown = 3

// alarmFacts returns the status's lines about alarms. An outage has lines of its own.
func alarmFacts(e model.Environment) [][2]string {
	if len(e.Alarms()) == 0 || e.Outage() != nil {
		return nil
	}
	text := "open about its " + strings.Join(e.Alarms(), " and its ")
	if len(e.Health.Problems) == 0 {
		return [][2]string{{"alarm", text + ", until that has worked for a while"}}
	}
	// The most urgent problem need not be the one that has raised the alarm, so each gets a line of its own.
	facts := [][2]string{{"alarm", text}}
	for _, p := range e.Health.Problems[:min(len(e.Health.Problems), problemsShown)] {
		facts = append(facts, [2]string{"problem", p.Detail})
	}
	return facts
}
