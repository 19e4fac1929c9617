//go:build e2e

// This file checks that the jobs of the nightly workflow together run every test, and that a release waits for them.

package testkit

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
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
	var inWorkflow []string
	for _, entry := range job.Strategy.Matrix.Include {
		shards[entry.Part] = append(shards[entry.Part], entry.Shard)
		inWorkflow = append(inWorkflow, strings.TrimSuffix(entry.Part+":"+entry.Shard, ":1/1"))
	}
	for part, all := range shards {
		for i, shard := range all {
			require.Equal(t, fmt.Sprintf("%d/%d", i+1, len(all)), shard, part)
		}
	}
	// The variables of a make that runs this test would replace the default.
	const show = "parts: ; @echo $(PARTS)"
	parts := outputLines(t, "env", "-u", "PARTS", "-u", "MAKEFLAGS", "make", "--no-print-directory",
		"--eval", show, "parts")
	inMake := regexp.MustCompile(`[\w:/]+`).FindAllString(parts[0], -1)
	require.ElementsMatch(t, append(inMake, "chaos", "mutants"), inWorkflow)
	require.NotEmpty(t, shards["histories"])

	tests := declaredTests(t)
	countRuns := func(selections ...string) map[declaredTest]int {
		runs := map[declaredTest]int{}
		for _, selection := range selections {
			require.NotEmpty(t, shards[selection], "no job runs make %s", selection)
			for _, shard := range shards[selection] {
				inShard := selectedInShard(t, shard, selection)
				require.True(t, slices.ContainsFunc(tests, inShard), "shard %s of %s is empty", shard, selection)
				for _, d := range tests {
					if inShard(d) {
						runs[d]++
					}
				}
			}
		}
		return runs
	}
	plain, underRace := countRuns("tagged", "untagged"), countRuns("raceall")
	inHistories, inRace := selectedBy(t, "histories"), selectedBy(t, "raceall")
	for _, d := range tests {
		if inHistories(d) { // Their shards draw different histories.
			plain[d]++
		}
		if d.compiledWith(t, "e2e") {
			assert.Equal(t, 1, plain[d], "the number of jobs that run %s of %s", d.name, d.dir)
		}
		if d.compiledWith(t) && inRace(d) {
			assert.Equal(t, 1, underRace[d], "the number of shards of raceall that run %s of %s", d.name, d.dir)
		}
	}
	for _, repeating := range []string{"test", "long", "core", "e2e"} {
		assert.Empty(t, shards[repeating], "other jobs run the tests of make %s", repeating)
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
