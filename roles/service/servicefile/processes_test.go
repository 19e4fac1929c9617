// This file tests the errors for invalid processes, tasks and images in service.yaml.

package servicefile_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

func TestParserValidatesProcessesTasksAndImages(t *testing.T) {
	files, settings := []model.File{{Name: "image/index.json"}}, model.Settings{Name: "shop/production", Listen: ":80"}
	for text, want := range map[string]string{
		"image: image\nprocesses: {web: , health: probe, count: {run: [tally], count: 2}}": "",
		"run: a\nprocesses: {web: b}":                                            "move this command to processes.web",
		"processes: {app: b}":                                                    "has no process named web",
		"processes: {web: {run: a, count: 2}}":                                   "the process `web` must have a count of 1",
		"processes: {web: a, Worker: b}":                                         "is not a valid name",
		"processes: {web: a, worker: }":                                          "the field `run` is",
		"run: a\ntasks: {bill: {run: b, cron: nightly}}":                         "five fields",
		"run: a\ntasks: {bill: {run: b, cron: '0 3 * * *', zone: Mars/Tharsis}}": "is not a time zone",
		"run: a\ntasks: {bill: {run: b, timeout: 60}}":                           "needs a unit",
		"image: imgae":       "needs a tag",
		"run: a\nport: 3000": "only for an image",
	} {
		_, err := servicefile.ReadService("service.yaml", strings.NewReader(text), func(s model.Service) error { return s.Validate(files, settings) })
		if want == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, want, text)
			require.Regexp(t, `^service.yaml:\d+`, err.Error())
		}
	}
}
