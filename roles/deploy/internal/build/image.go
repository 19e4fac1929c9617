// This file builds the bundle of a daemon binary.

package build

import (
	"cmp"
	"debug/buildinfo"
	"fmt"
	"io"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
)

// Image writes the bundle file of a daemon binary. It does not run the binary, which may be for another machine. If sourceSHA
// is empty, it records the commit from the binary's build information, or else the binary's hash.
func Image(out io.Writer, path, sourceSHA string) (*bundle.Artifact, error) {
	f, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := buildinfo.Read(f)
	if err != nil {
		return nil, fmt.Errorf("%s is not a daemon binary: %w", path, err)
	}
	digest, size, err := bundle.Hash(io.LimitReader(f, bundle.MaxImage+1))
	if err != nil {
		return nil, err
	}
	if size > bundle.MaxImage {
		return nil, fmt.Errorf("%s is larger than the limit of %d bytes", path, bundle.MaxImage)
	}
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	data, err := bundle.ForImage(digest, cmp.Or(info.Main.Path, info.Path, "unknown"), cmp.Or(sourceSHA, settings["vcs.revision"], digest.Hex()),
		info.GoVersion+" "+settings["GOOS"]+"/"+settings["GOARCH"])
	if err != nil {
		return nil, err
	}
	a, err := bundle.Read(data)
	if err != nil {
		return nil, err
	}
	return a, bundle.WriteImageFile(out, a.Manifest, io.NewSectionReader(f, 0, size), size)
}
