// This file checks that a run has injected every kind of fault.

package record

import (
	"os"
	"testing"
)

// shortEnv is set in a run that is too short to inject every kind of fault.
const shortEnv = "FORGEYARD_CHAOS_SHORT"

// MustCoverAll reports whether this run must inject every kind of fault.
func MustCoverAll() bool { return os.Getenv(shortEnv) == "" }

// RequireHappened fails the test if a kind of fault never happened. A short run only logs that.
func RequireHappened(t testing.TB, kind string, count int) {
	t.Helper()
	switch {
	case count > 0:
	case !MustCoverAll():
		t.Logf("%s did not happen in this short run", kind)
	default:
		t.Errorf("%s never happened: give it more minutes", kind)
	}
}
