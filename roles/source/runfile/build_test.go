// This file tests the alternative forms of syntax that a build file accepts.

package runfile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/source/model"
)

const buildJobs = "\njobs:\n  a: {run: x, outputs: [{name: o, path: o}]}\n"

func TestBuildFileAcceptsAlternativeSpellings(t *testing.T) {
	push, tag := model.Change{Event: model.PushEvent, Ref: model.BranchRef("main")}, model.Change{Event: model.TagEvent, Ref: model.TagRef("v1")}
	pull := model.Change{Event: model.PullEvent, Ref: model.PullRef(1), Target: "main", Paths: &[]string{"docs/a.md"}}
	for head, want := range map[string][3]bool{
		"":                                     {true, true, true},
		"on: push":                             {true, true, false},
		"on: [push, pull_request]":             {true, true, true},
		"on:\n  pull_request:\ngit: true":      {false, false, true},
		"\"on\": {push: {branches: main}}":     {true, false, false},
		"on: {push: {branches: ['!main']}}":    {false, false, false},
		"on: {pull_request: {paths: ./docs/}}": {false, false, true},
		"on: {pull_request: {paths: '!docs'}}": {false, false, false},
		"on: {schedule: {cron: '@daily'}}":     {false, false, false},
	} {
		file, err := ReadBuild(".forgeyard.yaml", strings.NewReader(head+buildJobs))
		require.NoError(t, err, head)
		for i, change := range []model.Change{push, tag, pull} {
			require.Equal(t, want[i], len(file.Select(change).Jobs) == 1, "%s for %s", head, change.Event)
		}
	}
}

func TestBuildFileErrorsNameTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"on:\n  pusch: {}" + buildJobs:                                          ":2:3: unknown field `pusch` in on; did you mean `push`?",
		"on:\n  schedule:\n    - cron: '61 * * * *'" + buildJobs:                ":3:13: on.schedule[0].cron:",
		"on:\n  schedule:\n    - cron: '0 0 30 2 *'" + buildJobs:                "is never due",
		"on:\n  schedule:\n    - {cron: '@daily', zone: Berlin}" + buildJobs:    ":3:30: on.schedule[0].zone:",
		"release:\n  - project: p\n    files: [a/x]" + buildJobs:                ":3:13: release[0].files[0]: no job has the output",
		"release:\n  - {project: p, files: a/o, promote: p/stable}" + buildJobs: "without the project",
		buildJobs + "  b:\n    run: x\n    only: {events: [merge]}":             ":6:21: jobs[1].only.events[0]:",
		buildJobs + "  b:\n    run: x\n    only: [main]":                        ":6:11: only: name the kind of filter",
	} {
		_, err := ReadBuild(".forgeyard.yaml", strings.NewReader(text))
		require.ErrorContains(t, err, want)
	}
}
