// Package versionname calls versions by names that people recognize, because `forgeyard ship` numbers them with hashes.
package versionname

import (
	"path"
	"strings"
	"unicode"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	hashDigits = 12
	// These limits are in characters.
	maxTitle, shortTitle = 72, 24
)

// IsHash reports whether a version looks like one that `forgeyard ship` has derived from a release's content.
func IsHash(version string) bool {
	return len(version) == hashDigits && strings.Trim(version, "0123456789abcdef") == ""
}

// Title returns the subject of a release's commit, or else its image's name and tag, as one short line of printable
// characters. It returns "" if neither is known.
func Title(r release.Release) string {
	title := r.Title
	if title == "" && r.ImageName != "" {
		title = path.Base(r.ImageName)
	}
	chars := []rune(clip(strings.Join(strings.Fields(title), " "), maxTitle))
	for i, c := range chars {
		if !unicode.IsGraphic(c) {
			chars[i] = '?'
		}
	}
	return string(chars)
}

func clip(text string, limit int) string {
	if chars := []rune(text); len(chars) > limit {
		return string(chars[:limit-1]) + "…"
	}
	return text
}

// Name is a version with its title. The title is empty if it is unknown, or if a person has chosen the version.
type Name struct{ Title, Version string }

// Of returns the name of a version. It calls find only for a hash, and find may return the zero value.
func Of(version string, find func(version string) release.Release) Name {
	if !IsHash(version) {
		return Name{Version: version}
	}
	return Name{Title: Title(find(version)), Version: version}
}

// String returns the title followed by the version in parentheses, or the version alone.
func (n Name) String() string {
	if n.Title == "" {
		return n.Version
	}
	return n.Title + " (" + n.Version + ")"
}

// Short returns the name with a title that fits into a table.
func (n Name) Short() Name {
	n.Title = clip(n.Title, shortTitle)
	return n
}

// Undo is the plan of an undo in words for people.
type Undo struct {
	Undoes  []string // the names of the versions whose migrations are taken back
	Version string   // the name of the version that runs afterwards
	Effects []string
}

// OfUndo names the versions in the plan of an undo. See [Of] for find.
func OfUndo(plan service.UndoPlan, find func(version string) release.Release) Undo {
	u := Undo{Version: Of(plan.Version, find).String(), Effects: plan.Effects()}
	for _, version := range plan.Undoes {
		u.Undoes = append(u.Undoes, Of(version, find).String())
	}
	// Only the first effect gets the names, because a later one gives the version as the argument of a flag.
	plan.Undoes, plan.Version = u.Undoes, u.Version
	u.Effects[0] = plan.Effects()[0]
	return u
}
