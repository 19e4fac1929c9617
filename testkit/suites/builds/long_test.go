//go:build e2e

// This file has the long seeded tests, and tests agents of an earlier Forgeyard release, which cannot cache base source archives.

package builds

import "testing"

func TestJobsGetTheRightSourceFilesAcross200Commits(t *testing.T) { seededTrees(t, 200) }

func TestIncrementalMakeStaysCorrectOver50Pushes(t *testing.T) { makeWithACache(t, 50) }
