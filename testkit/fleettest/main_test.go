// How many fleets run at a time.

package fleettest

import (
	"flag"
	"os"
	"testing"
)

// A fleet mostly waits for timeouts, so more run at a time than two cores would suggest. -parallel overrides this.
func TestMain(m *testing.M) {
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}
