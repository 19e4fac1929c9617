// This file defines image outputs. A job pushes an image to its agent, and dependent jobs pull it from their own
// agents.

package model

import (
	"slices"
	"strings"
)

// FeatureImages is an agent label. It says that jobs on the agent can push container images. A job
// that pushes an image, or needs one from another job, runs only on such an agent.
const FeatureImages = "forgeyard:images"

// ImageVariable names the environment variable that gives a job an image reference. If the job pushes images,
// the reference says where to push the first one. Otherwise it identifies the first image that the job needs.
const ImageVariable = "FORGEYARD_IMAGE"

// MaxImageBlobs limits the manifests, configurations and layers of one image, for all its platforms.
const MaxImageBlobs = 900

// ImageVariableOf returns the name of the environment variable that holds the image reference for the given output.
func ImageVariableOf(output string) string {
	return ImageVariable + "_" + strings.NewReplacer("-", "_", ".", "_").Replace(strings.ToUpper(output))
}

// PushesImage reports whether one of the job's outputs is an image.
func (j JobSpec) PushesImage() bool {
	return slices.ContainsFunc(j.Outputs, func(o Output) bool { return o.Image })
}

// imageUsers returns the names of the jobs that push an image, or need a job that does.
func (s RunSpec) imageUsers() map[string]bool {
	pushers, users := map[string]bool{}, map[string]bool{}
	for _, j := range s.Jobs {
		if j.PushesImage() {
			pushers[j.Name] = true
		}
	}
	for _, j := range s.Jobs {
		if pushers[j.Name] || slices.ContainsFunc(j.Needs, func(need string) bool { return pushers[need] }) {
			users[j.Name] = true
		}
	}
	return users
}
