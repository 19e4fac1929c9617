// This file says in an environment's status which of its alarms are open.

package servicecmd

import (
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// alarmFacts returns the status's line about alarms. An outage has lines of its own.
func alarmFacts(e model.Environment) [][2]string {
	if len(e.Alarms()) == 0 || e.Outage() != nil {
		return nil
	}
	text := "open about its " + strings.Join(e.Alarms(), " and its ")
	if len(e.Health.Problems) == 0 {
		return [][2]string{{"alarm", text + ", until that has worked for a while"}}
	}
	return [][2]string{{"alarm", text + ": " + e.Health.Problems[0].Detail}}
}
