// This file checks that the built-in release subsystem takes its guard as a parameter.

package guarded

import "github.com/forgeyard/forgeyard/roles/release"

var _ FencedCreator = release.Automation{}
