// This file implements the glob patterns in a build file. A pattern copied from another CI system is
// rejected unless it has the same meaning in Forgeyard.

package model

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// Patterns are glob patterns. One that begins with "!" excludes, and the last one that matches decides.
type Patterns []string

// Match reports whether the patterns select a name. If the first pattern is an exclusion, every name that is not excluded matches.
func (p Patterns) Match(name string) bool {
	selected := len(p) > 0 && name != "" && strings.HasPrefix(p[0], "!")
	for _, pattern := range p {
		if pattern, excludes := strings.CutPrefix(pattern, "!"); matches(crossingFolders(pattern), name) {
			selected = !excludes
		}
	}
	return selected
}

// crossingFolders rewrites a glob such as **.py so that it also matches files in subfolders. The glob
// library would treat ** as * unless it is a whole path element.
func crossingFolders(pattern string) string {
	if !strings.Contains(pattern, "**") {
		return pattern
	}
	parts := strings.Split(pattern, "/")
	for i, part := range parts {
		if part != "**" {
			parts[i] = strings.ReplaceAll(part, "**", "{*,*/**/*}")
		}
	}
	return strings.Join(parts, "/")
}

// matchRef is like Match for a branch or tag. A pattern may also give the full ref, such as refs/heads/main.
func (p Patterns) matchRef(prefix, name string) bool {
	short := make(Patterns, len(p))
	for i, pattern := range p {
		mark, rest := cutMark(pattern)
		short[i] = mark + strings.TrimPrefix(rest, prefix)
	}
	return short.Match(name)
}

// matchPath is like Match for a file. A pattern also matches if it names one of the file's parent folders.
func (p Patterns) matchPath(name string) bool {
	var both Patterns
	for _, written := range p {
		mark, rest := cutMark(written)
		pattern := mark + strings.Trim(strings.TrimPrefix(rest, "./"), "/")
		both = append(both, pattern)
		if !strings.ContainsAny(pattern, "*?[{") || strings.HasSuffix(rest, "/") {
			both = append(both, pattern+"/**")
		}
	}
	return both.Match(name)
}

// cutMark splits the leading "!" off an exclusion pattern.
func cutMark(pattern string) (mark, rest string) {
	rest = strings.TrimPrefix(pattern, "!")
	return pattern[:len(pattern)-len(rest)], rest
}

var (
	regularExpression = regexp.MustCompile(`^/.*/$|^\^|\$$|\\d|\(.*\|.*\)`)
	plusOfVersion     = regexp.MustCompile(`^[^+]*\]\+[*?A-Za-z][^+]*$`) // matches a pattern in which + is literal, as in v1.2.3+build
	notInRef          = regexp.MustCompile(`[\s~:]`)
)

// patternAdvice explains a likely mistake in a branch or tag pattern. It returns "" if it finds none.
func patternAdvice(field, pattern string) string {
	switch {
	case regularExpression.MatchString(pattern):
		return "is a regular expression; write a pattern like release/*, v[0-9]* or {main,next}"
	case strings.Contains(pattern, "]+"):
		return "would match only a plus sign, since + does not repeat here; write [0-9]* for [0-9]+"
	case notInRef.MatchString(pattern):
		return "has a character that no ref has; write several patterns as a list, like [main, next]"
	case field == "branches" && strings.HasPrefix(pattern, tagPrefix), field == "tags" && strings.HasPrefix(pattern, branchPrefix):
		return "is for the wrong kind of ref; put tags under tags and branches under branches"
	}
	return ""
}

// doubts returns warnings about Git ref patterns that are probably mistakes. It also reports whether the filter can
// match any ref at all. A filter that can is accepted despite the warnings, because it worked before Forgeyard 0.4.0.
func (f Filter) doubts() (doubts []string, selects bool) {
	judge := func(field string, patterns Patterns) {
		for i, written := range patterns {
			mark, pattern := cutMark(written)
			advice := patternAdvice(field, pattern)
			if advice != "" {
				doubts = append(doubts, fmt.Sprintf("%s[%d]: %.80q %s", field, i, written, advice))
			}
			oneAlternative := strings.Contains(pattern, "{") && strings.Contains(pattern, ",") && !strings.ContainsAny(pattern[:1], "/^")
			selects = selects || mark != "" && i == 0 || mark == "" && (advice == "" || oneAlternative || plusOfVersion.MatchString(pattern))
		}
	}
	judge("branches", f.Branches)
	judge("tags", f.Tags)
	return doubts, selects
}

// Warnings returns a warning for each pattern that is valid, but probably does not match what its author intended.
func (f File) Warnings() (warnings []string) {
	add := func(place string, filter Filter) {
		doubts, _ := filter.doubts()
		for _, doubt := range doubts {
			warnings = append(warnings, place+"."+doubt)
		}
	}
	if f.On != nil && f.On.Push != nil {
		add("on.push", Filter{Branches: f.On.Push.Branches, Tags: f.On.Push.Tags})
	}
	if f.On != nil && f.On.PullRequest != nil {
		add("on.pull_request", Filter{Branches: f.On.PullRequest.Branches})
	}
	for _, j := range f.Run.Jobs {
		add("jobs."+j.Name+".only", f.Only[j.Name])
	}
	for i, r := range f.Release {
		add(fmt.Sprintf("release[%d].only", i), r.Only)
	}
	const most = 10 // Limit the warnings, because every job of a matrix repeats them.
	return warnings[:min(len(warnings), most)]
}

func (f Filter) validate() error {
	for i, e := range f.Events {
		if !slices.Contains(Events(), e) {
			return fmt.Errorf("events[%d]: %.40q must be push, tag, pull_request, schedule or manual", i, string(e))
		}
	}
	for field, patterns := range map[string]Patterns{"branches": f.Branches, "tags": f.Tags, "paths": f.Paths} {
		for i, p := range patterns {
			if p = strings.TrimPrefix(p, "!"); p == "" || len(p) > runs.MaxOutputPath || !doublestar.ValidatePattern(p) {
				return fmt.Errorf("%s[%d]: %.80q is not a valid pattern; write it like main, release/* or docs/**", field, i, p)
			}
		}
	}
	if doubts, selects := f.doubts(); len(doubts) > 0 && !selects {
		return errors.New(doubts[0])
	}
	hasRef := func(e Event) bool {
		return e == ManualEvent || e == TagEvent && len(f.Tags) > 0 || (e == PushEvent || e == ScheduleEvent) && len(f.Branches) > 0
	}
	if len(f.Events) > 0 && len(f.Branches)+len(f.Tags) > 0 && !slices.ContainsFunc(f.Events, hasRef) {
		return fmt.Errorf("events: %v never occurs with these branches or tags; branches apply to the events push and schedule, "+
			"and tags to the event tag; a pull request's target branches belong in on.pull_request.branches", f.Events)
	}
	return nil
}
