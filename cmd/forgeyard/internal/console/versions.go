// This file describes versions in words that people recognize, because most versions are hashes.

package console

import (
	"context"
	"path"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

func releaseName(r release.Release) versionname.Name {
	return versionname.Of(r.Version, func(string) release.Release { return r })
}

// describeRelease returns a release's date, after its title unless its name has that. It returns "" for the zero value.
func describeRelease(r release.Release) string {
	if r.Version == "" {
		return ""
	}
	date := r.CreatedAt.UTC().Format("2006-01-02 15:04 UTC")
	if title := versionname.Title(r); title != "" && !versionname.IsHash(r.Version) {
		return title + " · " + date
	}
	return date
}

// listedReleases is how many of a project's releases a page reads at once.
const listedReleases = 30

// recentReleases returns a project's newest releases, or none if the visitor may not read them. It reads them once for each visit.
func (v *visit) recentReleases(project string) []release.Release {
	releases, known := v.recent[project]
	if !known {
		releases = readAllowed(v, func(ctx context.Context) (release.ReleaseList, error) {
			return v.console.api.Releases(ctx, project, client.Page{Limit: listedReleases})
		}).Releases
		v.recent[project] = releases
	}
	return releases
}

// releasesOf returns a function that finds a version of an environment's project. That function returns the zero value
// if the release has been deleted, or if the visitor may not read it.
func (v *visit) releasesOf(environment string) func(version string) release.Release {
	project := path.Dir(environment)
	return func(version string) release.Release {
		recent := v.recentReleases(project)
		if i := slices.IndexFunc(recent, func(r release.Release) bool { return r.Version == version }); i >= 0 {
			return recent[i]
		}
		if version == "" || len(recent) < listedReleases {
			return release.Release{}
		}
		key := project + "/" + version
		if _, known := v.older[key]; !known {
			v.older[key] = v.wholeRelease(project, version)
		}
		return v.older[key]
	}
}

func (v *visit) describeVersion(environment, version string) string {
	return describeRelease(v.releasesOf(environment)(version))
}

func (v *visit) versionName(environment, version string) versionname.Name {
	return versionname.Of(version, v.releasesOf(environment))
}

// nameInProject is like versionName where no environment is concerned.
func (v *visit) nameInProject(project, version string) versionname.Name {
	return v.versionName(project+"/", version)
}

// NamedIn returns the name of a version of a project.
func (v view) NamedIn(project, version string) versionname.Name { return v.Named(project+"/", version) }

// Prose names the versions that a daemon's message about an environment mentions.
func (v view) Prose(environment, text string) string {
	if v.visit == nil {
		return text
	}
	return versionname.InProse(text, v.visit.releasesOf(environment))
}

// Named returns the name of a version of an environment's project.
func (v view) Named(environment, version string) versionname.Name {
	if v.visit == nil {
		return versionname.Name{Version: version}
	}
	return v.visit.versionName(environment, version)
}

// TitleOf returns the title of a version of an environment's project, unless its name has that already.
func (v view) TitleOf(environment, version string) string {
	if v.visit == nil || versionname.IsHash(version) {
		return ""
	}
	return versionname.Title(v.visit.releasesOf(environment)(version))
}
