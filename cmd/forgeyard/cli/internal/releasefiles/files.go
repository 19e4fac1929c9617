// Package releasefiles gathers the files of a release on this machine, and uploads them.
//
// This file handles plain files and folders.
package releasefiles

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// File is an entry of a release, together with the source from which its content is read.
type File struct {
	model.File
	path    string      // the path of a local file
	content io.ReaderAt // the content, if path is empty; nil for an image layer that only the fleet has
}

func inMemory(name string, text []byte) File {
	return File{File: model.File{Name: name, Size: int64(len(text)), Digest: artifact.DigestOf(text), Mode: model.Regular}, content: bytes.NewReader(text)}
}

func (f File) withContent(use func(io.ReaderAt) error) error {
	if f.content != nil {
		return use(f.content)
	}
	opened, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer opened.Close()
	return use(opened)
}

func (f File) read() (text []byte, err error) {
	err = f.withContent(func(content io.ReaderAt) error {
		text, err = io.ReadAll(io.NewSectionReader(content, 0, f.Size))
		return err
	})
	return text, err
}

// Entries returns the files as a release lists them.
func Entries(files []File) []model.File {
	entries := make([]model.File, len(files))
	for i, f := range files {
		entries[i] = f.File
	}
	return entries
}

// FromFlags returns the files that the values of --file name, with their digests.
func FromFlags(out Output, flags []string) (files []File, err error) {
	for _, flag := range flags {
		more, leftOut, err := find(flag)
		if len(leftOut) > 0 {
			out.Note("left out: %s", shell.FirstNames(leftOut))
		}
		if err != nil {
			return nil, shell.Usagef("--file takes a file or a directory of regular files", "%v", err)
		}
		files = append(files, more...)
	}
	if len(flags) == 0 {
		return nil, nil
	}
	if err := model.CheckFiles(Entries(files)); err != nil {
		return nil, err
	}
	for i, f := range files {
		if files[i].Digest, err = digestOf(f.path); err != nil {
			return nil, shell.Usagef("check the file's permissions", "%v", err)
		}
	}
	return files, nil
}

// find lists the files for one value of --file, which has the form PATH[=NAME]. A symlink to a file counts as that file.
func find(flag string) (found []File, leftOut []string, err error) {
	root, name := flag, ""
	if _, err := os.Lstat(flag); err != nil {
		if i := strings.LastIndexByte(flag, '='); i > 0 {
			root, name = flag[:i], flag[i+1:]
		}
	}
	add := func(file, name string) error {
		info, err := os.Stat(file)
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() {
			return fmt.Errorf("%s is not a regular file", file)
		}
		f := File{File: model.File{Name: name, Size: info.Size(), Mode: model.Regular}, path: file}
		if info.Mode()&0o100 != 0 {
			f.Mode = model.Executable
		}
		found = append(found, f)
		return nil
	}
	if info, err := os.Stat(root); err != nil || !info.IsDir() {
		err = add(root, cmp.Or(name, filepath.Base(root)))
		return found, leftOut, err
	}
	err = fs.WalkDir(os.DirFS(root), ".", func(relative string, d fs.DirEntry, err error) error {
		if model.IsRepositoryData(relative) {
			leftOut = append(leftOut, filepath.Join(root, relative))
			if d.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		if err != nil || d.IsDir() {
			return err
		}
		return add(filepath.Join(root, relative), path.Join(name, relative))
	})
	return found, leftOut, err
}

func digestOf(path string) (artifact.Digest, error) {
	f, err := os.Open(path)
	if err != nil {
		return artifact.Digest{}, err
	}
	defer f.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return artifact.Digest(sum.Sum(nil)), err
}

// Upload sends the file's bytes. progress gets the number of bytes that have been read, and may be called from another
// goroutine, even after Upload has returned.
func (f File) Upload(ctx context.Context, c *client.Client, progress func(sent int64)) error {
	return f.withContent(func(content io.ReaderAt) error {
		upload := c.UploadReleaseFile
		if strings.HasSuffix(f.Name, blobEntry(f.Digest, f.Size).Name) {
			upload = c.UploadLayer
		}
		_, err := upload(ctx, f.Digest, io.NewSectionReader(reportingReader{content, progress}, 0, f.Size))
		return err
	})
}

type reportingReader struct {
	from     io.ReaderAt
	progress func(int64)
}

func (r reportingReader) ReadAt(p []byte, offset int64) (int, error) {
	n, err := r.from.ReadAt(p, offset)
	r.progress(offset + int64(n))
	return n, err
}
