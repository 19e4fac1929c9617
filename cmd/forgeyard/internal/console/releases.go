// This file loads what the pages about releases and promotions show, and what changes from one release to another.

package console

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

func (v *visit) inFlight(channels []model.Channel) (list []model.Promotion) {
	for _, c := range channels {
		if c.InFlight != "" {
			list = append(list, readWith(v, v.console.api.Promotion, c.InFlight))
		}
	}
	return list
}

func (v *visit) releases() any {
	page := struct {
		Channels []model.Channel
		InFlight []model.Promotion
		Releases model.ReleaseList
		History  model.History
	}{Channels: readWith(v, v.console.api.Channels, "").Channels}
	if len(v.problems) > 0 {
		return page
	}
	page.InFlight = v.inFlight(page.Channels)
	page.Releases = read(v, func(ctx context.Context) (model.ReleaseList, error) { return v.console.api.Releases(ctx, "", v.page()) })
	for _, c := range page.Channels {
		if c.Project+"/"+c.Name == v.query("channel") || len(page.Channels) == 1 {
			page.History = v.channel(c.Project, c.Name)
		}
	}
	return page
}

func (v *visit) channel(project, name string) model.History {
	return read(v, func(ctx context.Context) (model.History, error) {
		return v.console.api.Channel(ctx, project, name, client.Page{})
	})
}

func (v *visit) release() any {
	var page struct {
		Release      model.Release
		Build        *source.Build
		Channels     []model.Channel
		Environments []service.Environment
	}
	project, version := v.request.PathValue("project"), v.request.PathValue("version")
	v.title = project + " " + version
	page.Release = read(v, func(ctx context.Context) (model.Release, error) { return v.console.api.Release(ctx, project, version) })
	if page.Release.Version != "" {
		v.title = project + " " + releaseName(page.Release).String()
		page.Release.Files = page.Release.Files[:min(len(page.Release.Files), maxListedFiles)]
		page.Build, page.Channels = v.buildOf(page.Release.Run), readWith(v, v.console.api.Channels, project).Channels
		page.Environments = v.environmentsOf(project, func(service.Environment) bool { return true })
	}
	return page
}

// promotion loads the page on which a user reviews and approves a promotion.
func (v *visit) promotion() any {
	var page struct {
		Promotion    model.Promotion
		Changes      *changes
		Environments []service.Environment // the environments that follow the channel
	}
	p := readWith(v, v.console.api.Promotion, v.request.PathValue("id"))
	page.Promotion = p
	if p.ID == "" {
		return page
	}
	v.title = p.Project + " " + v.nameInProject(p.Project, p.Version).String() + " to the channel " + p.Channel
	page.Environments = v.followers(p.Project, p.Channel)
	if v.request.Header.Get(refreshHeader) == "" { // Skip the comparison on a refresh: releases never change, and comparing them runs git.
		page.Changes = v.changes(p.Project, p.Previous, p.Version)
	}
	return page
}

func (v *visit) followers(project, channel string) []service.Environment {
	return v.environmentsOf(project, func(e service.Environment) bool { return e.Settings.Follow == project+"/"+channel })
}

// changes is the difference between two releases of a project.
type changes struct {
	Project, From, To string // From is "" for the first release
	Old, New          string // the descriptions of From and To
	FromName, ToName  versionname.Name
	Run               string
	Build             *source.Build
	Commits           source.Changes
	NoCommits         string // why the commits are unknown
	Files             []fileChange
	NoFiles           string // why the files cannot be compared
	MoreFiles, Same   int
}

type fileChange struct {
	model.File
	Change string // added, changed or removed
}

// changes compares two releases. It returns nil if the visitor may not read the release.
func (v *visit) changes(project, from, to string) *changes {
	ctx, cancel := context.WithTimeout(v.request.Context(), slowTimeout)
	defer cancel()
	api := v.console.api
	next := readAllowed(v, func(ctx context.Context) (model.Release, error) { return api.Release(ctx, project, to) })
	if next.Version == "" {
		return nil
	}
	c := &changes{Project: project, From: from, To: to, Run: next.Run, Build: v.buildOf(next.Run), NoCommits: "There is no earlier release to compare with."}
	c.New, c.ToName, c.FromName = describeRelease(next), releaseName(next), versionname.Name{Version: from}
	if from == "" {
		c.compare(nil, next.Files)
		return c
	}
	prior, err := api.Release(ctx, project, from)
	if err != nil {
		c.NoFiles = "The earlier release cannot be read: " + problemOf(err).Message + "."
		c.NoCommits = c.NoFiles
		return c
	}
	c.Old, c.FromName = describeRelease(prior), releaseName(prior)
	c.compare(prior.Files, next.Files)
	if prior.Commit != nil && next.Commit != nil && next.Run == "" {
		c.NoCommits = fmt.Sprintf("From %.7s to %.7s. The commits between them are known only to your repository.",
			prior.Commit.ID, next.Commit.ID)
	} else if earlier := v.buildOf(prior.Run); earlier == nil || c.Build == nil {
		c.NoCommits = "Commits are known only between releases of builds that are still stored, with the permission " + string(access.BuildRead) + "."
	} else if c.Commits, err = api.BuildChanges(ctx, c.Build.ID, earlier.ID); err != nil {
		c.NoCommits = problemOf(err).Message + "."
	} else {
		c.NoCommits = ""
	}
	return c
}

// foldImages replaces the files of each image layout by one entry. That has the digest of the layout's index, which
// changes whenever the image does.
func foldImages(files []model.File) (folded []model.File) {
	sizes := map[string]int64{} // of the layouts' blobs, by their folder
	for _, f := range files {
		if folder, _, isBlob := strings.Cut("/"+f.Name, "/blobs/sha256/"); isBlob {
			sizes[folder] += f.Size
		}
	}
	for _, f := range files {
		folder, name := path.Split("/" + f.Name)
		size, inLayout := sizes[strings.TrimSuffix(folder, "/")]
		switch {
		case strings.Contains(folder, "/blobs/sha256/"), inLayout && name == "oci-layout":
			continue
		case inLayout && name == "index.json":
			f.Name, f.Size = strings.TrimSpace(folder[1:]+" (container image)"), size
		}
		folded = append(folded, f)
	}
	return folded
}

func (c *changes) compare(before, after []model.File) {
	const most = 200
	before, after = foldImages(before), foldImages(after)
	old := map[string]model.File{}
	for _, f := range before {
		old[f.Name] = f
	}
	for _, f := range after {
		switch prior, had := old[f.Name]; {
		case !had:
			c.Files = append(c.Files, fileChange{f, "added"})
		case prior != f:
			c.Files = append(c.Files, fileChange{f, "changed"})
		default:
			c.Same++
		}
		delete(old, f.Name)
	}
	for _, f := range old {
		c.Files = append(c.Files, fileChange{f, "removed"})
	}
	slices.SortFunc(c.Files, func(a, b fileChange) int { return cmp.Compare(a.Name, b.Name) })
	c.MoreFiles = max(0, len(c.Files)-most)
	c.Files = c.Files[:len(c.Files)-c.MoreFiles]
}
