// This file tests which growths are refused before any machine is asked.

package grow

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

func TestChoicesThatCannotWorkAreRefused(t *testing.T) {
	managed := func(t setup.Target) func(*facts) {
		return func(f *facts) { f.Private, f.Database.Admin, f.Placement.Target = netip.Prefix{}, "postgres://db", t }
	}
	for want, change := range map[string]func(*facts){
		"":                      func(*facts) {},
		"would have 2 machines": func(f *facts) { f.Machines = []string{"a", "b"} },
		"survives the loss":     func(f *facts) { f.Private = netip.Prefix{} },
		"folder of the server":  func(f *facts) { f.Store = "" },
		"must name an S3":       func(f *facts) { f.Store = "file:///mnt/shared" },
		"unfinished growth":     func(f *facts) { f.Progress.Machines = []string{"b", "d"} },
		"has Patroni already":   func(f *facts) { f.HasPatroni, f.Database.Admin = true, "postgres://db" },
		"the older 17":          func(f *facts) { f.Placement.Version = 18 },
		"the older 16":          managed(setup.Target{Version: 16}),
		"cannot reach":          managed(setup.Target{Version: 17, Local: true}),
		"is in use":             managed(setup.Target{Version: 17, Tables: 3}),
		"with one daemon":       func(f *facts) { f.Daemons = []string{"a", "b", "c"} },
	} {
		f := facts{Daemons: []string{"a"}, IsLocal: true, PresentStore: "file:///store"}
		f.Machines, f.Private, f.Store = []string{"b", "c"}, netip.MustParsePrefix("10.0.0.0/24"), "s3://store"
		f.Placement.Version = 17
		change(&f)
		err := f.checkChoices()
		if err == nil {
			_, err = decide(f)
		}
		if want == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, want)
		}
	}
}
