// Package exposure finds out where strangers could read data that was restored from another environment.
//
// That data is in the environment that was filled, and within reach of every environment that uses one which has it.
// Each of those needs an access rule, unless only the fleet's own machines can connect to it. The mark copy_of keeps
// nobody out.
//
// This file has that rule. It is pure.
package exposure

import (
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Fill is a restore of one environment's snapshot into another.
type Fill struct {
	Data, Source string
	Unfinished   bool
}

// Revision holds the settings that change only with a rollout, as a revision has them.
type Revision struct {
	Listen string            `json:"listen"`
	Uses   map[string]string `json:"uses"`
	TCP    bool              `json:"tcp"`
}

// RevisionOf returns the part of a revision that this package needs.
func RevisionOf(r model.Revision) Revision {
	return Revision{Listen: r.Listen, Uses: r.Uses, TCP: r.Service.Protocol == model.ProtocolTCP}
}

// Fleet holds what decides who can reach which data.
type Fleet struct {
	Fills    []Fill
	Settings map[string]model.Settings // by name, without the deleted environments
	// Revisions holds, for each environment, the revision that it has served last and those that are to follow.
	Revisions map[string][]Revision
}

// Leak is a way for strangers to the data of a Fill.
type Leak struct {
	Fill
	Site string // the environment that admits them
	// Holder is the environment that has or uses the data. It differs from Site if a route of that leads to it.
	Holder string
}

// Change is what a request would add to a Fleet. Any field but Environment may be nil.
type Change struct {
	Environment string
	Settings    *model.Settings
	Revision    *Revision
	Fill        *Fill
}

// With returns the fleet after a change.
func (f Fleet) With(c Change) Fleet {
	next := Fleet{Fills: f.Fills, Settings: map[string]model.Settings{}, Revisions: map[string][]Revision{}}
	maps.Copy(next.Settings, f.Settings)
	maps.Copy(next.Revisions, f.Revisions)
	if c.Settings != nil {
		next.Settings[c.Environment] = *c.Settings
	}
	if c.Revision != nil {
		next.Revisions[c.Environment] = append(slices.Clip(f.Revisions[c.Environment]), *c.Revision)
	}
	if c.Fill != nil {
		next.Fills = append(slices.Clip(f.Fills), *c.Fill)
	}
	return next
}

// Opens returns the first leak that a change would open. One that is open already does not count, so that it blocks
// neither its repair nor an unrelated change.
func (f Fleet) Opens(c Change) (_ Leak, found bool) {
	before := f.Leaks()
	for _, leak := range f.With(c).Leaks() {
		if !slices.Contains(before, leak) {
			return leak, true
		}
	}
	return Leak{}, false
}

// IsOfRevision reports whether a leak would close once every environment is deployed with its settings.
func (f Fleet) IsOfRevision(l Leak) bool {
	f.Revisions = nil
	return !slices.Contains(f.Leaks(), l)
}

// Leaks lists the ways for strangers to the data of other environments.
func (f Fleet) Leaks() (leaks []Leak) {
	names := slices.Sorted(maps.Keys(f.Settings))
	for _, fill := range f.Fills {
		if f.hasBecomeOwn(fill) {
			continue
		}
		for _, holder := range f.holders(fill.Data, names) {
			for _, site := range names {
				if f.Settings[holder].Access == nil && f.admitsStrangers(site, holder) {
					leaks = append(leaks, Leak{Fill: fill, Site: site, Holder: holder})
				}
			}
		}
	}
	return leaks
}

// hasBecomeOwn reports whether an environment has taken the place of its deleted source, or has got its own data back
// from its copy.
func (f Fleet) hasBecomeOwn(fill Fill) bool {
	source, exists := f.Settings[fill.Source]
	if fill.Unfinished || f.Settings[fill.Data].CopyOf != "" {
		return false
	}
	return !exists || source.CopyOf == fill.Data
}

// holders returns an environment, and those of names that use it directly or through others.
func (f Fleet) holders(data string, names []string) []string {
	if _, exists := f.Settings[data]; !exists {
		return nil
	}
	holders := []string{data}
	for i := 0; i < len(holders); i++ {
		for _, name := range names {
			if !slices.Contains(holders, name) && f.uses(name, holders[i]) {
				holders = append(holders, name)
			}
		}
	}
	return holders
}

// uses counts rollout.backup_first too, because an application reaches an external database by its URL alone.
func (f Fleet) uses(user, used string) bool {
	s := f.Settings[user]
	names := slices.Collect(maps.Values(s.Uses))
	for _, b := range s.Rollout.Backups() {
		names = append(names, b.Environment)
	}
	for _, r := range f.Revisions[user] {
		names = slices.AppendSeq(names, maps.Values(r.Uses))
	}
	return slices.Contains(names, used)
}

// admitsStrangers reports whether anybody's request to a site is passed to the holder, which may be the site itself.
func (f Fleet) admitsStrangers(site, holder string) bool {
	s := f.Settings[site]
	if s.Access != nil {
		return false
	}
	if site != holder {
		return slices.Contains(s.RouteTargets(), holder)
	}
	isPublished := func(r Revision) bool { return !model.Settings{Listen: r.Listen}.IsUnpublished() }
	return !s.IsUnpublished() || slices.ContainsFunc(f.Revisions[site], isPublished)
}
