// This file selects the deployment strategy for a new bundle (the candidate), and checks its modules against the allowlist.

package bundle

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Class is the deployment strategy that a new bundle needs.
type Class string

// These are the values of Class.
const (
	Direct     Class = "direct_candidate" // running daemons can load the bundle without a restart
	Structural Class = "structural"       // the bundle can only be deployed by replacing the daemons
)

// Classification is the deployment strategy that a bundle needs, with the reasons for it.
type Classification struct {
	Class   Class    `json:"class"`
	Reasons []string `json:"reasons,omitempty"`
}

// Classify returns the deployment strategy for replacing the live bundle with the candidate bundle.
// The parameter "abi" is the module ABI that the running daemons support.
func Classify(live, candidate Manifest, abi string) Classification {
	var reasons []string
	if candidate.Image != "" && candidate.Image != live.Image {
		reasons = append(reasons, "it names another daemon image")
	}
	if candidate.ABI != abi {
		reasons = append(reasons, fmt.Sprintf("its toolchain targets ABI %q, and the daemon loads %q", candidate.ABI, abi))
	}
	differs := map[string]bool{}
	for _, pair := range [][2][]File{{live.Private, candidate.Private}, {candidate.Private, live.Private}} {
		for _, f := range pair[0] {
			if !slices.Contains(pair[1], f) {
				differs[f.Path] = true
			}
		}
	}
	for _, path := range slices.Sorted(maps.Keys(differs)) {
		reasons = append(reasons, path+" changed, and direct loading cannot install files")
	}
	if len(reasons) > 0 {
		return Classification{Class: Structural, Reasons: reasons}
	}
	return Classification{Class: Direct, Reasons: []string{"only modules change"}}
}

// CheckDirect returns an error unless running daemons can load the candidate bundle without a restart.
// Both Classify and the bundle's own manifest must say that they can.
func CheckDirect(live, candidate Manifest, abi string) error {
	for _, c := range []Classification{Classify(live, candidate, abi), candidate.Classification} {
		if c.Class != Direct {
			return fmt.Errorf("running daemons cannot load the bundle, because it is classified as %s: %s", c.Class, strings.Join(c.Reasons, "; "))
		}
	}
	return nil
}

// Allowlist holds exact module names, and prefixes that end in a dot.
type Allowlist []string

// Check returns an error that names every module that the list does not allow.
func (l Allowlist) Check(modules []string) error {
	refused := slices.DeleteFunc(slices.Clone(modules), func(name string) bool {
		return slices.ContainsFunc(l, func(entry string) bool {
			return entry == name || strings.HasSuffix(entry, ".") && strings.HasPrefix(name, entry)
		})
	})
	if len(refused) > 0 {
		return fmt.Errorf("not on the allowlist (deploy.allow): %s", strings.Join(refused, ", "))
	}
	return nil
}
