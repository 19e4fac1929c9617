// The names of a job's images, and which of its pushes becomes which output.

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

// repository follows the registry's address. It is the same for all jobs, because Docker remembers by the repository
// which layers it has pushed.
const repository = "forgeyard/image"

// tagOf returns SERIES-LEASE. The lease keeps jobs that share a runtime's store from pushing one another's image, and
// sorts by time. A series is the builds of one image, of which only the newest stays on the agent.
func tagOf(j model.Extras, lease, maker, output string) string {
	series := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", j.CacheScope, j.JobName, maker, output))
	return fmt.Sprintf("%x-%s", series[:3], lease)
}

// declared is an output that is an image.
type declared struct{ name, tag string }

// koSuffix is the hash of the import path that ko appends to a program's name by default.
var koSuffix = regexp.MustCompile(`-[0-9a-f]{32}$`)

// programOf returns the program's name if the push went below the job's repository, as those of ko do. Otherwise it returns "".
func programOf(p registry.Push) string {
	if !strings.HasPrefix(p.Repository, repository+"/") {
		return ""
	}
	return koSuffix.ReplaceAllString(path.Base(p.Repository), "")
}

// candidates returns the pushes that are meant for the output all[i], oldest first. The first rule that finds any decides.
func candidates(pushes []registry.Push, all []declared, i int) []registry.Push {
	isFor := func(p registry.Push, out declared) bool { return strings.EqualFold(programOf(p), out.name) }
	isNamed := func(p registry.Push) bool {
		return slices.ContainsFunc(all, func(out declared) bool { return isFor(p, out) })
	}
	hasTag := func(p registry.Push) bool { return p.Tag == all[i].tag }
	// A client that is given only the repository uses the tag latest.
	isDefault := func(p registry.Push) bool { return i == 0 && p.Tag == "latest" }
	for _, rule := range []func(registry.Push) bool{
		func(p registry.Push) bool { return hasTag(p) && p.Repository == repository },
		func(p registry.Push) bool { return hasTag(p) && isFor(p, all[i]) },
		hasTag,
		func(p registry.Push) bool { return isDefault(p) && p.Repository == repository },
		func(p registry.Push) bool { return (p.Tag == "latest" || p.Tag == all[0].tag) && isFor(p, all[i]) },
		func(p registry.Push) bool { return isDefault(p) && !isNamed(p) && programOf(p) != "" },
		func(p registry.Push) bool { return isDefault(p) && !slices.ContainsFunc(pushes, isNamed) },
	} {
		if found := slices.DeleteFunc(slices.Clone(pushes), func(p registry.Push) bool { return !rule(p) }); len(found) > 0 {
			return found
		}
	}
	return nil
}

// choose returns the image of an output from its candidates, of which there is at least one. As in any registry, a push
// replaces an earlier push of the same name. Different images under different names are an error.
func choose(output string, candidates []registry.Push) (image v1.Descriptor, replaced bool, err error) {
	image = candidates[len(candidates)-1].Image
	newest := map[string]digest.Digest{}
	for _, p := range candidates {
		newest[p.Repository] = p.Image.Digest
		replaced = replaced || p.Image.Digest != image.Digest
	}
	for _, d := range newest {
		if d != image.Digest {
			return image, false, &outputs.JobError{Reason: fmt.Sprintf(
				"the output %s holds one image, but %d were pushed: declare an output for each program, named like the program (%s)",
				output, len(newest), strings.Join(namesOf(candidates), ", "))}
		}
	}
	return image, replaced, nil
}

// unkept returns the programs whose images no output has. A tag that begins with sha256- is an SBOM or a signature.
func unkept(pushes []registry.Push, all []declared) []string {
	kept := map[digest.Digest]bool{}
	for i := range all {
		for _, p := range candidates(pushes, all, i) {
			kept[p.Image.Digest] = true
		}
	}
	return namesOf(slices.DeleteFunc(slices.Clone(pushes), func(p registry.Push) bool {
		return kept[p.Image.Digest] || programOf(p) == "" || strings.HasPrefix(p.Tag, "sha256-")
	}))
}

func namesOf(pushes []registry.Push) (names []string) {
	for _, p := range pushes {
		names = append(names, cmp.Or(programOf(p), p.Repository))
	}
	slices.Sort(names)
	return slices.Compact(names)
}
