// Package recipe writes commented files from templates in the binary. The files then belong to the user, so no edited file is ever
// overwritten. It also has the operations that read those files: Install, Refill, Remove and ChangePassword.
//
// To add a recipe, put its templates into a folder below templates, implement Recipe, and add a subcommand to `forgeyard recipe`.
// After changing a template that has been released, add the fingerprint of its old form to released.txt.
//
// This file renders templates and writes their files.
package recipe

import (
	"bytes"
	"crypto/rand"
	"embed"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/shellword"
)

//go:embed templates
var templates embed.FS

var errFolder = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-RECIPE-001", Message: "the recipe's folder cannot be used",
	Hint: "no file was overwritten; correct the cause, or choose another folder with --dir",
}

// secretsDir is the folder, below a recipe's own, for the files that must stay out of Git.
const secretsDir = "secrets"

// Recipe generates the files for a common setup, such as an application or a PostgreSQL server.
type Recipe interface {
	// Files returns all files of the recipe. existing is the destination, which may hold the secrets of an earlier run.
	Files(existing fs.FS) ([]File, error)
	// Next returns the steps that the user must take after the files were written to dir. dir is already quoted for a shell.
	Next(dir string) []Step
}

// File is one file of a recipe.
type File struct {
	// Path is relative to the recipe's folder, and is separated by slashes.
	Path    string
	Content []byte
}

// Step is a group of commands with their purpose.
type Step struct {
	Purpose  string   `json:"purpose"`
	Commands []string `json:"commands"`
}

// State says what Write did with a file.
type State string

// The states of a file.
const (
	Written   State = "written"
	Unchanged State = "unchanged" // The file exists with the recipe's content.
	Kept      State = "kept"      // The file exists with other content.
	Replaced  State = "replaced"  // The file was an earlier release's, and unedited.
	Removed   State = "removed"   // The file was an earlier release's, and is no longer needed.
)

// Outcome is the state of one file after Write.
type Outcome struct {
	Path  string `json:"path"`
	State State  `json:"state"`
	// Diff leads from a file that Update has kept to the recipe's content.
	Diff    string `json:"diff,omitempty"`
	content []byte
}

// Write creates those files of a recipe that dir lacks. Repeating it completes an interrupted run.
func Write(dir string, r Recipe) ([]Outcome, error) {
	return writeFiles(dir, r, func(string) bool { return false })
}

func writeFiles(dir string, r Recipe, mayReplace func(name string) bool) ([]Outcome, error) {
	files, err := r.Files(os.DirFS(dir))
	if err != nil {
		return nil, err
	}
	var outcomes []Outcome
	for _, f := range files {
		name := filepath.Join(dir, filepath.FromSlash(f.Path))
		state, err := f.create(name, mayReplace)
		if err != nil {
			return nil, errFolder.Wrap(err, "%s cannot be written", name)
		}
		outcomes = append(outcomes, Outcome{Path: name, State: state, content: f.Content})
	}
	return outcomes, nil
}

func (f File) create(name string, mayReplace func(string) bool) (State, error) {
	state := Written
	// Use Lstat, so that a dangling symlink also counts as an existing file of the user.
	if _, err := os.Lstat(name); err == nil {
		if present, err := os.ReadFile(name); err == nil && bytes.Equal(present, f.Content) {
			return Unchanged, nil
		}
		if state = Replaced; !mayReplace(name) {
			return Kept, nil
		}
	}
	dirMode, mode := fs.FileMode(0o755), fs.FileMode(0o644)
	if path.Dir(f.Path) == secretsDir {
		dirMode, mode = 0o700, 0o600
	} else if bytes.HasPrefix(f.Content, []byte("#!")) {
		mode = 0o755
	}
	parent := filepath.Dir(name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(parent), 0o755), os.MkdirAll(parent, dirMode)); err != nil {
		return "", err
	}
	return state, atomicfile.Write(name, f.Content, mode)
}

var functions = template.FuncMap{
	"join": strings.Join, "replace": strings.ReplaceAll, "list": yamlList, "shell": shellword.Quote,
	"limits": flowLimits,
}

// flowLimits formats resource limits as one line of YAML.
func flowLimits(l model.Limits) (string, error) {
	text, err := json.Marshal(l)
	return string(text), err
}

// yamlList returns a list on one line. It quotes each item that YAML could misread.
func yamlList(items []string) string {
	words := slices.Clone(items)
	for i, word := range words {
		if !strings.ContainsAny(word, "=.") || !plainScalar.MatchString(word) {
			words[i] = strconv.Quote(word)
		}
	}
	return "[" + strings.Join(words, ", ") + "]"
}

var plainScalar = regexp.MustCompile(`^[a-z][\w.=/-]*$`)

// render executes each template below templates/folder. The templates may use those that shared.tmpl defines.
func render[T any](folder string, data T) (files []File, err error) {
	root := path.Join("templates", folder)
	err = fs.WalkDir(templates, root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		t, err := template.New(entry.Name()).Funcs(functions).ParseFS(templates, name, "templates/shared.tmpl")
		if err != nil {
			return err
		}
		var content bytes.Buffer
		if err := t.Execute(&content, data); err != nil {
			return err
		}
		files = append(files, File{Path: strings.TrimPrefix(name, root+"/"), Content: content.Bytes()})
		return nil
	})
	return files, err
}

// secret returns a File in secretsDir. It keeps the content from an earlier run if there is one, and otherwise calls generate.
func secret(existing fs.FS, name string, generate func() ([]byte, error)) (File, error) {
	name = path.Join(secretsDir, name)
	content, err := fs.ReadFile(existing, name)
	if errors.Is(err, fs.ErrNotExist) {
		content, err = generate()
	} else if err != nil {
		err = errFolder.Wrap(err, "%s cannot be read", name)
	}
	return File{Path: name, Content: content}, err
}

func newPassword() ([]byte, error) { return []byte(rand.Text() + "\n"), nil }

// ignoreSecrets returns the .gitignore file that keeps secretsDir out of Git. It must be written before any secret.
func ignoreSecrets() File {
	return File{Path: path.Join(secretsDir, ".gitignore"), Content: []byte("# Keep this folder in your password manager, and not in Git.\n*\n")}
}
