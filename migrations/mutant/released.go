// This file keeps the hooks through which Forgeyard before 0.5.0 injected a bug for testing. They do nothing, and remain only because they were exported.

package mutant

import "io/fs"

// Env is the environment variable that selected the bug to inject.
//
// Deprecated: nothing reads it.
const Env = "FORGEYARD_MUTANT"

// Planted returns false.
//
// Deprecated: a fault is a patch; see testkit/mutants.
func Planted(Name) bool { return false }

// SQL returns its argument.
//
// Deprecated: a fault is a patch; see testkit/mutants.
func SQL(text string) string { return text }

// Files returns its argument.
//
// Deprecated: a fault is a patch; see testkit/mutants.
func Files(files fs.FS) fs.FS { return files }
