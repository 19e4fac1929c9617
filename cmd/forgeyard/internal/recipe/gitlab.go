// This file adapts the generated GitLab CI job to a repository's existing pipeline.

package recipe

import (
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
)

// GitLabFile is the file that describes a repository's pipeline.
const GitLabFile = ".gitlab-ci.yml"

// Stage returns a stage of the repository's pipeline that follows its tests.
//
// The stage .post exists in every pipeline and comes last, but GitLab does not run a pipeline that has jobs only there. So it is
// used only if the repository's own list of stages has no suitable one.
func (c CI) Stage() string {
	const deploy, last = "deploy", ".post"
	list := c.pipelineValue("stages")
	if list == nil {
		return deploy
	}
	if list.Kind != yaml.SequenceNode {
		return last
	}
	var stages []string
	for _, stage := range list.Content {
		if stage = yamlsyntax.Resolve(stage); stage.Kind != yaml.ScalarNode {
			return last
		}
		stages = append(stages, stage.Value)
	}
	if i := slices.Index(stages, deploy); i >= 0 && (i == len(stages)-1 || slices.Contains(stages[:i], "test")) {
		return deploy
	}
	return last
}

func (c CI) pipelineLacksJob() bool { return c.Pipeline != nil && c.pipelineValue("ship") == nil }

// pipelineValue returns the value of a top-level key of the pipeline, or nil if the key is missing or the file is not YAML.
func (c CI) pipelineValue(key string) *yaml.Node {
	// Read every YAML document, because a GitLab pipeline with inputs has two.
	documents, _ := yamlsyntax.Parse(GitLabFile, c.Pipeline)
	for _, document := range documents {
		if value := yamlsyntax.Lookup(document, key); value != nil {
			return value
		}
	}
	return nil
}
