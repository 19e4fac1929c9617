// This file finds the environment settings files that the user or earlier recipes have written.

package recipe

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// EnvironmentFile is an environment's settings, with the path from which they were read.
type EnvironmentFile struct {
	model.Settings
	Path string
}

func readEnvironment(name string) (EnvironmentFile, error) {
	f, err := os.Open(name)
	if err != nil {
		return EnvironmentFile{}, err
	}
	defer f.Close()
	settings, err := servicefile.ReadEnvironment(name, f)
	return EnvironmentFile{Settings: settings, Path: name}, err
}

// service reads the environment's service file (service.yaml by default), whose path is relative to the environment file's folder.
func (e EnvironmentFile) service() (model.Service, error) {
	name := filepath.Join(filepath.Dir(e.Path), cmp.Or(e.Service, model.DefaultServiceFile))
	f, err := os.Open(name)
	if err != nil {
		return model.Service{}, err
	}
	defer f.Close()
	return servicefile.ReadService(name, f, model.Service.ValidateAlone)
}

// Neighbours lists the environment settings files that FindNeighbours has found.
type Neighbours []EnvironmentFile

// FindNeighbours reads the YAML files in the given folders and one level below them. It skips files that are not environment settings.
func FindNeighbours(folders ...string) (found Neighbours) {
	for _, folder := range folders {
		for _, name := range yamlFiles(folder, 1) {
			isSame := func(e EnvironmentFile) bool { return absolute(e.Path) == absolute(name) }
			if e, err := readEnvironment(name); err == nil && !slices.ContainsFunc(found, isSame) {
				found = append(found, e)
			}
		}
	}
	return found
}

func yamlFiles(folder string, depth int) (names []string) {
	entries, _ := os.ReadDir(folder) // The error is ignored, so an unreadable folder counts as empty.
	for _, entry := range entries {
		name := filepath.Join(folder, entry.Name())
		switch info, err := os.Stat(name); {
		case err != nil || strings.HasPrefix(entry.Name(), "."):
		case info.IsDir() && depth > 0:
			names = append(names, yamlFiles(name, depth-1)...)
		case info.Mode().IsRegular() && (filepath.Ext(name) == ".yaml" || filepath.Ext(name) == ".yml"):
			names = append(names, name)
		}
	}
	return names
}

func absolute(name string) string {
	if path, err := filepath.Abs(name); err == nil {
		return path
	}
	return name
}

func (n Neighbours) named(environment string) Neighbours {
	return slices.DeleteFunc(slices.Clone(n), func(e EnvironmentFile) bool { return e.Name != environment })
}

// PathOf returns the path of an environment's file relative to dir, or "" unless exactly one file describes that environment.
func (n Neighbours) PathOf(environment, dir string) string {
	files := n.named(environment)
	if len(files) != 1 {
		return ""
	}
	// The error is ignored: Rel fails only without a working directory, and the path is then "".
	path, _ := filepath.Rel(absolute(dir), absolute(files[0].Path))
	return path
}
