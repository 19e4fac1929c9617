// This file describes versions in words that people recognize, because most versions are hashes.

package console

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

// releaseTitle returns the subject of a release's commit, or else its image's name and tag. It returns "" if neither is known.
func releaseTitle(r release.Release) string {
	if r.Title != "" || r.ImageName == "" {
		return r.Title
	}
	return path.Base(r.ImageName)
}

// describeRelease returns a release's title and date, or "" for the zero value.
func describeRelease(r release.Release) string {
	if r.Version == "" {
		return ""
	}
	return strings.TrimPrefix(clip(releaseTitle(r), 72)+" · "+r.CreatedAt.UTC().Format("2006-01-02 15:04 UTC"), " · ")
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

// describeVersion returns the title and date of a version of an environment's project.
// It returns "" if the release has been deleted, or if the visitor may not read it.
func (v *visit) describeVersion(environment, version string) string {
	project := path.Dir(environment)
	recent := v.recentReleases(project)
	if i := slices.IndexFunc(recent, func(r release.Release) bool { return r.Version == version }); i >= 0 {
		return describeRelease(recent[i])
	}
	if version == "" || len(recent) < listedReleases {
		return ""
	}
	return describeRelease(readAllowed(v, func(ctx context.Context) (release.Release, error) {
		return v.console.api.Release(ctx, project, version)
	}))
}
