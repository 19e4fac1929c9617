// This file defines image outputs. A job pushes an image to its agent, and dependent jobs pull it from their own
// agents.

package model

import (
	"slices"
	"strings"
)

// FeatureImages is the label of an agent to which jobs can push container images. Jobs that push or need an image require it.
const FeatureImages = "forgeyard:images"

// ImageVariable is the environment variable with the reference to which a job pushes its first image. For a job that
// pushes none, it is the reference of the first image that the job needs.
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
