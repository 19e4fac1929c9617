//go:build e2e

// This file checks that the jobs of the nightly workflow together run every test, and that a release waits for them.

package testkit

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

type workflowJob struct {
	Uses     string
	Needs    []string
	With     map[string]string
	Timeout  int `yaml:"timeout-minutes"`
	Strategy struct {
		Matrix struct {
			Include []struct{ Part, Shard string }
		}
	}
}

func jobsOf(t *testing.T, name string) map[string]workflowJob {
	text, err := os.ReadFile(filepath.Join(moduleRoot(t), ".github", "workflows", name))
	require.NoError(t, err)
	var workflow struct{ Jobs map[string]workflowJob }
	require.NoError(t, yaml.Unmarshal(text, &workflow))
	return workflow.Jobs
}

func TestNightlyJobsTogetherRunEveryTest(t *testing.T) {
	job := jobsOf(t, "nightly.yml")["tests"]
	require.Less(t, job.Timeout, 120)
	shards := map[string][]string{}
	for _, entry := range job.Strategy.Matrix.Include {
		shards[entry.Part] = append(shards[entry.Part], entry.Shard)
	}
	parts := regexp.MustCompile(`\w+`).FindAllString(outputLines(t, "sed", "-n", "s/^PARTS ?=//p", "Makefile")[0], -1)
	require.Contains(t, parts, "e2e")
	for _, part := range append(parts, "chaos", "mutants") {
		require.NotEmpty(t, shards[part], "no job runs make %s", part)
		for i, shard := range shards[part] {
			require.Equal(t, fmt.Sprintf("%d/%d", i+1, len(shards[part])), shard, part)
		}
	}

	tests := declaredTests(t)
	for selection, part := range map[string]string{"tagged": "e2e", "untagged": "e2e", "raceall": "raceall"} {
		runs := map[declaredTest]int{}
		for _, shard := range shards[part] {
			inShard, count := selectedInShard(t, shard, selection), 0
			for _, d := range tests {
				if inShard(d) {
					runs[d]++
					count++
				}
			}
			require.NotZero(t, count, "shard %s of %s is empty", shard, selection)
		}
		inWhole := selectedBy(t, selection)
		for _, d := range tests {
			if inWhole(d) {
				assert.Equal(t, 1, runs[d], "the number of shards of %s that run %s of %s", selection, d.name, d.dir)
			}
		}
	}
}

func TestReleaseWaitsForTheNightlyJobsWithAFixedSeed(t *testing.T) {
	jobs := jobsOf(t, "release.yml")
	require.Contains(t, jobs["publish"].Needs, "nightly")
	require.Equal(t, "./.github/workflows/nightly.yml", jobs["nightly"].Uses)
	seed := jobs["nightly"].With["seed"]
	require.Regexp(t, `^[1-9]\d*$`, seed, "rapid takes 0 for a random seed")
	const show = "seeds: ; @echo $$RAPID_SEED $$FORGEYARD_CHAOS_SEED"
	exported := outputLines(t, "make", "--no-print-directory", "--eval", show, "seeds", "FIXED_SEED="+seed)
	require.Equal(t, []string{seed, seed}, strings.Fields(exported[0]))
}

func TestInvalidShardIsRefused(t *testing.T) {
	for _, shard := range []string{"0/4", "5/4", "2", "a/b", "1/0"} {
		err := exec.Command("env", "SHARD="+shard, filepath.Join(moduleRoot(t), ".ci", "packages"), "raceall").Run()
		require.Error(t, err, shard)
	}
}
