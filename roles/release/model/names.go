// This file validates the names that become paths and object keys at a publisher.

package model

import (
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Limits of a release.
const (
	MaxFiles    = 1000
	MaxFileSize = 2 << 30 // the maximum size of a file, in bytes
	MaxFileName = 512     // the maximum length of a file's name, in bytes
)

// Checksums is the name of the checksum file that is published with a release, unless the release has its own file of that name.
const Checksums = "SHA256SUMS"

var (
	namePattern    = lazyregexp.New(`^[a-z0-9][a-z0-9._-]{0,63}$`)
	versionPattern = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9._+-]{0,127}$`)
)

// CheckName checks the name of a project, channel or publisher. The parameter "what" says which of these it is, for the error message.
func CheckName(what, name string) error {
	if !namePattern.MatchString(name) {
		return ErrName.Because("%.80q is not a valid %s name", name, what).
			Hinted("use 1 to 64 lower-case letters, digits, '.', '_' and '-', starting with a letter or digit")
	}
	return nil
}

// CheckVersion validates a version. The version must be safe as a folder name, because
// publishers create that folder beside the project's channel pointers.
func CheckVersion(version string) error {
	switch lower := strings.ToLower(version); {
	case !versionPattern.MatchString(version):
		return ErrName.Because("%.140q is not a valid version", version).
			Hinted("use 1 to 128 letters, digits, '.', '_', '+' and '-', starting with a letter or digit")
	case lower == "channels" || strings.HasSuffix(lower, ".json"):
		return ErrName.Because("version %q is reserved for channel pointers", version).
			Hinted("choose a version that is not \"channels\" and does not end in .json")
	}
	return nil
}

// CheckFileName checks the relative path of a file in a release.
func CheckFileName(name string) error {
	refuse := func(why string) error {
		return ErrName.Because("file name %.140q %s", name, why).Hinted("use a relative path such as linux/app.tar.gz")
	}
	switch {
	case len(name) > MaxFileName:
		return refuse("is longer than 512 bytes")
	case !utf8.ValidString(name):
		return refuse("is not UTF-8")
	case strings.ContainsFunc(name, func(r rune) bool { return r == '\\' || unicode.IsControl(r) }):
		return refuse("has a backslash or a control character")
	}
	for part := range strings.SplitSeq(name, "/") {
		switch {
		case part == "" || part == "." || part == "..":
			return refuse(`has an empty, "." or ".." component`)
		case len(part) > 255:
			return refuse("has a component longer than 255 bytes")
		}
	}
	return nil
}

// CheckFiles checks that the files can be published together in one folder.
func CheckFiles(files []File) error {
	if len(files) == 0 || len(files) > MaxFiles {
		return ErrFiles.Because("a release must have 1 to %d files, not %d", MaxFiles, len(files)).Hinted("name at least one file; pack many into an archive")
	}
	names := map[string]bool{}
	for _, f := range files {
		if err := CheckFileName(f.Name); err != nil {
			return err
		}
		switch {
		case f.Mode != Regular && f.Mode != Executable:
			return ErrFiles.Because("file %q has the unsupported mode %.16q", f.Name, f.Mode).Hinted("the modes are %s and %s", Regular, Executable)
		case f.Size > MaxFileSize:
			return ErrFiles.Because("file %q is larger than 2 GiB", f.Name).Hinted("split or compress it")
		case names[f.Name]:
			return ErrFiles.Because("two files are named %q", f.Name).
				Hinted("rename one with --file PATH=NAME, or give it a folder with --artifact JOB/NAME=DIR")
		}
		names[f.Name] = true
	}
	for _, f := range files {
		for dir := path.Dir(f.Name); dir != "."; dir = path.Dir(dir) {
			if names[dir] || dir == Checksums {
				return ErrFiles.Because("%q is both a file and the folder of %q", dir, f.Name).Hinted("rename one of them")
			}
		}
	}
	return nil
}

// IsRepositoryData reports whether a relative path is a version control directory, such as .git, or is inside one. Such a
// directory holds the whole history and often credentials, so it is left out of releases that are made from a directory.
func IsRepositoryData(name string) bool {
	return slices.ContainsFunc(strings.Split(name, "/"), func(part string) bool { return part == ".git" || part == ".hg" || part == ".svn" })
}
