// This file tests which name a version gets.

package versionname

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const hash = "8eb9803d5343"

func TestOnlyAHashGetsATitle(t *testing.T) {
	for want, r := range map[string]release.Release{
		"shop:1.1 (" + hash + ")":     {Version: hash, ImageName: "example.org/acme/shop:1.1"},
		"Add coupons (" + hash + ")":  {Version: hash, ImageName: "shop:1.1", Title: "Add coupons"},
		"?[2J a line? (" + hash + ")": {Version: hash, Title: "\x1b[2J a\nline\u202e"},
		hash:                          {Version: hash},
		"1.3.0":                       {Version: "1.3.0", Title: "Add coupons"},
		"8eb9803-5343":                {Version: "8eb9803-5343", Title: "Add coupons"},
	} {
		require.Equal(t, want, Of(r.Version, func(string) release.Release { return r }).String())
	}
	require.Equal(t, strings.Repeat("ä", 71)+"…", Title(release.Release{Title: strings.Repeat("ä", 100)}))
}

func TestUndoNamesVersionsButKeepsItsFlagUsable(t *testing.T) {
	plan := service.UndoPlan{Environment: "shop/live", Undoes: []string{"2"}, Version: hash, Remains: []string{"1"}}
	u := OfUndo(plan, func(string) release.Release { return release.Release{ImageName: "shop:1.1"} })
	require.Equal(t, "takes back the migration of 2, and runs shop:1.1 ("+hash+") in shop/live", u.Effects[0])
	require.Contains(t, u.Effects[1], "--to "+hash+" takes")
}
