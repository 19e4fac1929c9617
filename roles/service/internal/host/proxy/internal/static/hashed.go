// This file recognizes the files that a bundler has named after their content. Only those outlive their version, for
// pages that are still open. Any other file that a version has removed must no longer be public.

package static

import (
	"path"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

var (
	// hexHash matches the hashes of Rails, Django, Phoenix and webpack.
	hexHash = lazyregexp.New(`(?:^|[/._-])([0-9a-f]{8,})(?:[/._-]|$)`)
	// shortHash matches those of Vite and esbuild, and the folder in which Next.js keeps a build.
	shortHash = lazyregexp.New(`(?:^|[/.-])([\w-]{8})(?:\.\w+)+$|(?:^|/)([\w-]{21})/`)
)

// assetTypes lists what a page loads. A short hash looks too much like a word to count in the name of any other file.
var assetTypes = strings.Fields(".js .mjs .css .map .wasm .woff .woff2 .ttf .svg .png .jpg .jpeg .gif .webp .avif")

// hasHash reports whether a file's path contains a hash. A number, such as a date, is none.
func hasHash(name string) bool {
	for _, match := range hexHash().FindAllStringSubmatch(name, -1) {
		if strings.ContainsAny(match[1], "abcdef") {
			return true
		}
	}
	match := shortHash().FindStringSubmatch(name)
	if match == nil || !slices.Contains(assetTypes, path.Ext(name)) {
		return false
	}
	afterFirst := (match[1] + match[2])[1:]
	return afterFirst != strings.ToLower(afterFirst)
}
