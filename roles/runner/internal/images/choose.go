// This file names a job's images, and matches its pushes to its outputs.

package images

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/runner/internal/outputs"
	"github.com/forgeyard/forgeyard/roles/runner/internal/registry"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// repository is the repository name that follows the registry's address in image references. It is the same for all jobs,
// because Docker caches per repository which layers it has pushed.
const repository = "forgeyard/image"

// tagOf returns an image tag of the form SERIES-LEASE. SERIES is a hash that is the same for all builds of
// one image, so that the agent can keep just the newest. LEASE is the lease ID, which sorts by time. It
// also makes the tag unique, so that jobs that share a container runtime do not push each other's images.
func tagOf(j model.Extras, lease, maker, output string) string {
	series := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", j.CacheScope, j.JobName, maker, output))
	return fmt.Sprintf("%x-%s", series[:3], lease)
}

// declared is a container image that a job has declared as an output.
type declared struct{ name, tag string }

// koSuffix is the hash of the import path that ko appends to a program's name by default.
var koSuffix = regexp.MustCompile(`-[0-9a-f]{32}$`)

// push describes an image that the job has pushed.
type push struct {
	registry.Push
	program string // the Go program's name; set only for pushes by the build tool ko, which uses one repository per program
}

func byKo(p registry.Push) bool {
	return strings.HasPrefix(p.UserAgent, "ko/") || strings.HasPrefix(p.UserAgent, "ko ")
}

// classify returns the images that a job has pushed, without SBOMs and signatures. If ko, the Go image
// builder, pushed an image, the Go program's name is derived from the image's repository name. With
// other tools that name means nothing, because a job may push a base image or a cache under any name.
func classify(all []registry.Push) (pushes []push) {
	programs := map[string]string{}
	for _, p := range all {
		if byKo(p) && p.Repository != repository {
			programs[p.Repository] = koSuffix.ReplaceAllString(path.Base(p.Repository), "")
		}
		if !strings.HasPrefix(p.Tag, "sha256-") {
			pushes = append(pushes, push{p, programs[p.Repository]})
		}
	}
	return pushes
}

func filter(pushes []push, keep func(push) bool) []push {
	return slices.DeleteFunc(slices.Clone(pushes), func(p push) bool { return !keep(p) })
}

func (out declared) isProgramOf(p push) bool { return strings.EqualFold(p.program, out.name) }

// candidates returns the pushes that are meant for the output all[i], oldest first.
func candidates(pushes []push, all []declared, i int) []push {
	tagged := filter(pushes, func(p push) bool { return p.Tag == all[i].tag })
	hasOwnTag := len(tagged) > 0
	if !hasOwnTag && i == 0 { // A push that names no tag uses "latest". Assign such a push to the job's first image output.
		tagged = filter(pushes, func(p push) bool { return p.Tag == "latest" })
	}
	if len(tagged) > 0 && tagged[len(tagged)-1].program == "" {
		return filter(tagged, func(p push) bool { return p.program == "" })
	}
	if hasOwnTag {
		pushes = tagged
	}
	for _, out := range all {
		// If an output has the name of a Go program that the build tool ko pushed, match pushes to outputs by program name.
		if slices.ContainsFunc(pushes, out.isProgramOf) && (!hasOwnTag || out == all[i]) {
			return filter(pushes, all[i].isProgramOf)
		}
	}
	return filter(tagged, func(p push) bool { return p.program != "" })
}

// choose returns the image to use for a job's output, which is the last one pushed. It fails if ko, the Go image builder, pushed images of several
// programs for this output. The result `replaced` is true if ko pushed several images under the same name, which makes them indistinguishable.
func choose(output string, candidates []push) (image v1.Descriptor, replaced bool, err error) {
	last := candidates[len(candidates)-1]
	for _, p := range candidates {
		if p.Image.Digest == last.Image.Digest {
			continue
		}
		if p.program != "" && p.Repository != last.Repository {
			return image, false, &outputs.JobError{Reason: fmt.Sprintf(
				"the output %s holds one image, but ko pushed several: declare an output for each program, named like the program (%s)",
				output, strings.Join(namesOf(candidates), ", "))}
		}
		replaced = replaced || byKo(p.Push) && byKo(last.Push)
	}
	return last.Image, replaced, nil
}

// unkept finds the images that ko, the Go image builder, has pushed but that match none of the job's
// declared outputs. It returns the names of their Go programs.
func unkept(pushes []push, all []declared) []string {
	kept := map[digest.Digest]bool{}
	for i := range all {
		for _, p := range candidates(pushes, all, i) {
			kept[p.Image.Digest] = true
		}
	}
	return namesOf(filter(pushes, func(p push) bool { return p.program != "" && !kept[p.Image.Digest] }))
}

func namesOf(pushes []push) (names []string) {
	for _, p := range pushes {
		names = append(names, cmp.Or(p.program, p.Repository+":"+p.Tag))
	}
	slices.Sort(names)
	return slices.Compact(names)
}
