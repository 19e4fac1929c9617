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
	// removes lists the protections that the file sets to none.
	removes []string
}

func readEnvironment(name string) (EnvironmentFile, error) {
	f, err := os.Open(name)
	if err != nil {
		return EnvironmentFile{}, err
	}
	defer f.Close()
	file, err := servicefile.ReadEnvironmentFile(name, f)
	return EnvironmentFile{Settings: file.Settings, Path: name, removes: file.Removes}, err
}

// servicePath returns the path of the environment's service file (service.yaml by default), which lies beside its settings.
func (e EnvironmentFile) servicePath() string {
	return filepath.Join(filepath.Dir(e.Path), cmp.Or(e.Service, model.DefaultServiceFile))
}

func (e EnvironmentFile) service() (model.Service, error) {
	name := e.servicePath()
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
func FindNeighbours(folders ...string) Neighbours { return findNeighbours(1, folders...) }

func findNeighbours(depth int, folders ...string) (found Neighbours) {
	for _, folder := range folders {
		for _, name := range yamlFiles(folder, depth) {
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

// FolderOf returns the folder, in or below the working directory, whose file describes an environment. It returns "" unless there is exactly one.
func FolderOf(environment string) string {
	if files := FindNeighbours(".").named(environment); len(files) == 1 {
		return filepath.Dir(files[0].Path)
	}
	return ""
}
