// This file lists an environment's folders on a host, grouped by the kind of files that they hold.

package space

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Folder returns a Part that consists of one folder.
func Folder(kind model.ContentKind, dir string) Part {
	return Part{DiskContent: model.DiskContent{Kind: kind, Path: dir}, Roots: []string{dir}}
}

// Environments returns the Parts to measure for all environments below a folder. That includes deleted environments, whose volumes stay on disk.
func Environments(dir string) (parts []Part) {
	for _, project := range entries(dir, "") {
		for _, path := range entries(project, "") {
			f := folder.Folder(path)
			add := func(kind model.ContentKind, path string, roots ...string) {
				parts = append(parts, Part{DiskContent: model.DiskContent{Kind: kind, Environment: f.Environment(), Path: path}, Roots: roots})
			}
			add(model.ContentLogs, path, append(entries(path, filepath.Base(f.Output())), entries(path, filepath.Base(f.Requests()))...)...)
			add(model.ContentRevisions, path, path)
			// Each restore keeps the old volumes in its own folder. List those folders separately, because advice
			// to delete their parent could also hit the folder of a later restore.
			for _, aside := range entries(f.SetAside(), "") {
				add(model.ContentSetAside, aside, aside)
			}
			// List each volume separately, because it may be a file system of its own.
			add(model.ContentVolumes, path, append(entries(f.Volumes(), ""), f.Data())...)
		}
	}
	return parts
}

// Left returns the folders that still have the data of an environment which the host does not run.
func Left(dir string, runs func(environment string) bool) (left []model.DiskContent) {
	for _, project := range entries(dir, "") {
		for _, path := range entries(project, "") {
			f := folder.Folder(path)
			if !runs(f.Environment()) && len(left) < model.MaxDiskContents &&
				len(entries(f.Volumes(), ""))+len(entries(f.SetAside(), "")) > 0 {
				left = append(left, model.DiskContent{
					Kind: model.ContentVolumes, Environment: f.Environment(), Path: path,
				})
			}
		}
	}
	return left
}

// entries returns the paths of a folder's entries whose names begin with prefix.
func entries(dir, prefix string) (paths []string) {
	all, _ := os.ReadDir(dir) // The folder may not exist.
	for _, entry := range all {
		if strings.HasPrefix(entry.Name(), prefix) {
			paths = append(paths, filepath.Join(dir, entry.Name()))
		}
	}
	return paths
}
