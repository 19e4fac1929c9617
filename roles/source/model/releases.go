// This file checks `release` entries that name the same project. A build creates one release per project, so those entries must list the same files.

package model

import (
	"fmt"
	"slices"
	"strings"
)

// CheckReleases returns an error if two release entries of one build have the same project but different files.
func CheckReleases(entries []ReleaseSpec) error {
	for i, r := range entries {
		for _, earlier := range entries[:i] {
			if r.Project == earlier.Project && !slices.Equal(slices.Sorted(slices.Values(r.Files)), slices.Sorted(slices.Values(earlier.Files))) {
				return fmt.Errorf("one build would release %s twice, from %.200s and from %.200s, "+
					"but it makes one release of a project; give the entries the same files, different projects, or an `only` that keeps them apart",
					r.Project, strings.Join(earlier.Files, ", "), strings.Join(r.Files, ", "))
			}
		}
	}
	return nil
}

// maxExamples limits how many sample Git refs checkReleasePairs tries when it looks for a conflict between two release entries.
const maxExamples = 16

// checkReleasePairs returns an error if two conflicting `release` entries could apply to the same push. It tries sample refs
// that it generates from the entries' patterns. That can miss a case, so each build also checks the entries that apply to it.
func (f File) checkReleasePairs() error {
	for i, r := range f.Release {
		for _, earlier := range f.Release[:i] {
			pair := File{Run: f.Run, Only: f.Only, On: f.On, Release: []ReleaseSpec{earlier, r}}
			err := CheckReleases(pair.Release)
			if err != nil && slices.ContainsFunc(examples(earlier.Only, r.Only), func(c Change) bool {
				return earlier.Only.allows(c) && r.Only.allows(c) && len(pair.Select(c).Releases) == 2
			}) {
				return fmt.Errorf("release[%d].files: %w", i, err)
			}
		}
	}
	return nil
}

func examples(x, y Filter) (changes []Change) {
	fill := strings.NewReplacer("*", "1", "?", "1")
	refs := []Ref{BranchRef("main"), TagRef("v1")}
	for _, pattern := range slices.Concat(x.Branches, y.Branches) {
		refs = append(refs, BranchRef(fill.Replace(pattern)))
	}
	for _, pattern := range slices.Concat(x.Tags, y.Tags) {
		refs = append(refs, TagRef(fill.Replace(pattern)))
	}
	for _, ref := range refs[:min(len(refs), maxExamples)] {
		changes = append(changes, Change{Event: ref.Event(), Ref: ref}, Change{Event: ManualEvent, Ref: ref})
	}
	return changes
}
