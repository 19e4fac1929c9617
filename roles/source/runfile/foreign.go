// This file recognizes the configuration files of other CI systems.

package runfile

import "regexp"

var (
	hasJobs       = regexp.MustCompile(`(?m)^jobs:`)
	topLevelSteps = regexp.MustCompile(`(?m)^(steps|pipeline):`)
	githubKeys    = regexp.MustCompile(`(?m)^[ -]+(runs-on|uses):`)
	gitlabKeys    = regexp.MustCompile(`(?m)^(stages|workflow|include):|^ +(script|before_script|stage|extends):`)
	buildkiteKeys = regexp.MustCompile(`(?m)^[ -]+(command|label|plugins):|^ *- wait\b`)
	woodpeckerKey = regexp.MustCompile(`(?m)^[ -]+(commands|settings|image):`)
)

// foreignSystem names the CI system whose file this is; "" if none is recognised. It is called only for a file that was
// rejected.
func foreignSystem(text []byte) string {
	switch {
	case hasJobs.Match(text):
		if githubKeys.Match(text) {
			return "GitHub Actions"
		}
	case topLevelSteps.Match(text) && buildkiteKeys.Match(text):
		return "Buildkite"
	case topLevelSteps.Match(text) && woodpeckerKey.Match(text):
		return "Woodpecker or Drone"
	case gitlabKeys.Match(text):
		return "GitLab CI"
	}
	return ""
}
