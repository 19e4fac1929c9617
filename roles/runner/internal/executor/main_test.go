// This file lets the test binary act as a supervisor.

package executor

import (
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "supervise" {
		if err := supervisor.Supervise(); err != nil {
			panic(err)
		}
		os.Exit(0)
	}
	goleak.VerifyTestMain(m)
}
