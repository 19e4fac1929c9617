// This file defines the floor, the lowest feature version at which this binary does any work.

package features

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
)

// Floor is the lowest feature version whose formats this binary writes. Below it, a daemon only takes part in Raft and
// serves the cluster's routes. So no other code needs to check for a feature version up to the floor.
const Floor = fsm.Feature13

// CodeBelowFloor is the code of ErrBelowFloor, and of the finding that reports it.
const CodeBelowFloor = "FY-FEATURE-012"

// ErrBelowFloor means that a daemon does no work yet, because the active feature version is below the Floor.
var ErrBelowFloor = &access.Fault{
	Status: http.StatusServiceUnavailable, Code: CodeBelowFloor, Message: "the feature version is too low",
	Hint: "it is raised as soon as the cluster has a leader and PostgreSQL is ready; see: forgeyard cluster doctor",
}

// CheckFloor returns nil if the Floor is active. Otherwise it returns ErrBelowFloor, with the members that hold it
// back.
func CheckFloor(v fsm.View) error {
	if fault := belowFloor(v); fault != nil {
		return fault
	}
	return nil
}

func belowFloor(v fsm.View) *access.Fault {
	if v.Feature >= Floor {
		return nil
	}
	if !v.Initialised() {
		return ErrBelowFloor.Because("this daemon has not received the cluster's state yet").
			Hinted("wait until it has reached a leader; see: forgeyard cluster status")
	}
	var older []string
	for _, m := range v.Unsupporting(Floor) {
		older = append(older, fmt.Sprintf("%s (build %s)", m.Label(), m.Build))
	}
	if older == nil {
		return ErrBelowFloor.Because("this daemon waits for feature version %d, and %d is active", Floor, v.Feature)
	}
	const text = "this daemon waits for feature version %d, which is held back by %s"
	return ErrBelowFloor.Because(text, Floor, strings.Join(older, ", ")).
		Hinted("upgrade or remove these members; the feature version is then raised automatically")
}
