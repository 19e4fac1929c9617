// Package runfile reads a run file in YAML, JSON or RON, as people write it.
package runfile

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/internal/yamlfile"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// MaxSize bounds a run file, in bytes.
const MaxSize = ron.MaxSize

// File is a parsed and validated run file, with notes for its author.
type File struct {
	Spec  runs.RunSpec
	Build model.File // the same run, plus the fields that only builds use
	Notes []string
}

// Read reads a run file; path is "-" for standard input. Errors name the file and, where there is one, the line.
func Read(path string, r io.Reader) (File, error) {
	src, err := textfile.ReadAll(path, r)
	if errors.Is(err, textfile.ErrTooLarge) {
		return File{}, fmt.Errorf("%w; move long scripts into their own files in the source tree", err)
	} else if err != nil {
		return File{}, fmt.Errorf("the run's file cannot be read: %w", err)
	}
	text := userinput.Text(src)
	if !isYAML(path, text) {
		v, err := ron.Parse(path, src)
		if err != nil {
			return File{}, err
		}
		return decode(path, v)
	}
	f, err := readYAML(path, src)
	if err == nil {
		return f, nil
	}
	if system := foreignSystem(text); system != "" {
		return f, fmt.Errorf("%s: this is a file of %s, and Forgeyard cannot read that format; docs/reference/migrating.md shows how to convert it",
			path, system)
	}
	return f, err
}

func readYAML(path string, text []byte) (File, error) {
	v, err := yamlfile.Parse(path, text, yamlfile.Document{Noun: "run", Needs: "a run needs jobs"})
	if err != nil {
		return File{}, err
	}
	f, err := decode(path, v)
	if located := (*ron.Error)(nil); errors.As(err, &located) {
		err = yamlfile.Explain(located, text)
	}
	return f, err
}

var startsAsRON = regexp.MustCompile(`^\s*([({]|//|/\*|#!\[|\w+\s*\()`)

func isYAML(path string, text []byte) bool {
	switch strings.ToLower(filepath.Ext(path)) {
	case ".yaml", ".yml":
		return true
	case ".ron", ".json":
		return false
	}
	return !startsAsRON.Match(text)
}

func decode(path string, v ron.Value) (f File, err error) {
	made, err := loosen(&v)
	if err != nil {
		return f, err
	}
	if err := checkTopLevel(v); err != nil {
		return f, err
	}
	if err := shareEnv(&v); err != nil {
		return f, err
	}
	build := takeBuildFields(&v)
	places, err := ron.Decode(v, &f.Spec)
	if err != nil {
		return f, err
	}
	if f.Spec.Name == "" {
		f.Spec.Name = nameOf(path)
	}
	if f.Notes, err = made.resolve(v, f.Spec.Jobs); err != nil {
		return f, err
	}
	if err := f.Spec.Validate(); err != nil {
		return f, yamlfile.Locate(err, path, places)
	}
	for i, j := range f.Spec.Jobs {
		if _, given := places[fmt.Sprintf("jobs[%d].timeout", i)]; given && j.Timeout == 0 {
			f.Notes = append(f.Notes, ZeroTimeout("job "+j.Name))
		}
	}
	return f, build.decode(path, &f, made)
}

// ZeroTimeout returns a note that explains what a timeout of 0 means.
func ZeroTimeout(where string) string {
	return fmt.Sprintf("%s: a timeout of 0 means the default of %dh, not unlimited; the longest is %dh",
		where, runs.DefaultTimeout/time.Hour, runs.MaxTimeout/time.Hour)
}

// nameOf names a run after its file.
func nameOf(path string) string {
	name := strings.TrimSuffix(filepath.Base(path), filepath.Ext(path))
	if name = strings.ToValidUTF8(name[:min(len(name), runs.MaxName)], ""); name == "" || path == "-" {
		return "run"
	}
	return name
}
