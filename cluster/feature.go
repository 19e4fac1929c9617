// This file checks that the feature version which a command needs is active.

package cluster

import (
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/fsm"
)

// ErrFeature means that a command needs a higher feature version than the active one.
var ErrFeature = &Error{Kind: MembershipConflict, Code: "FY-FEATURE-001", Message: "the feature version is not active",
	Hint: "upgrade or remove these members, then run: forgeyard cluster activate"}

// RequireFeature returns nil if feature version f is active. Otherwise it returns ErrFeature, with a message that lists
// the members whose binaries do not support f. The parameter "what" describes the refused action in that message.
func RequireFeature(v fsm.View, f fsm.FeatureVersion, what string) error {
	if v.Feature >= f {
		return nil
	}
	var old []string
	for _, m := range v.Unsupporting(f) {
		old = append(old, fmt.Sprintf("%s (build %s)", m.Label(), m.Build))
	}
	if old != nil {
		return ErrFeature.Because("%s needs feature version %d, which is held back by %s", what, f, strings.Join(old, ", "))
	}
	return ErrFeature.Because("%s needs feature version %d, but only version %d is active", what, f, v.Feature).
		Hinted("every member supports it; once you no longer need to downgrade, run: forgeyard cluster activate")
}
