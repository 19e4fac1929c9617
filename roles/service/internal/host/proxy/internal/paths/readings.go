// This file lists the ways in which servers and frameworks read one path.

package paths

import (
	"encoding/hex"
	"path"
	"slices"
	"strings"
)

// These limits bound the work for one request. An ordinary path with escapes has two or three spellings.
const maxSpellings, maxSpellingBytes = 64, 256 << 10

// isPlain reports whether a path has only one reading.
func isPlain(p string) bool {
	return !strings.ContainsAny(p, `%\;#`) && !strings.Contains(p, "//") && !strings.Contains(p, "/.")
}

// steps lists what a server may do before it last resolves dot segments. Each server does some of it, in this order.
var steps = []func(string) string{
	cutOff, decodeDots, turnBackslashes, dropParameters,
	resolveDots, path.Clean, decode, // A parser of URLs resolves the segments before anything decodes them.
	resolveDots, path.Clean, decode, // A second proxy, or a framework behind its server, does both again.
	cutOff, turnBackslashes, dropParameters,
}

// readings returns the paths that a server may take raw for. The result complete is false if there are too many.
func readings(raw string) (all []string, complete bool) {
	spellings := []string{raw}
	for _, step := range steps {
		for _, earlier := range spellings {
			if next := step(earlier); !slices.Contains(spellings, next) {
				spellings = append(spellings, next)
			}
		}
		if len(spellings) > maxSpellings || len(spellings)*len(raw) > maxSpellingBytes {
			return nil, false
		}
	}
	for _, spelling := range spellings {
		all = append(all, spelling, path.Clean(spelling), resolveDots(spelling))
	}
	return all, true
}

// cutOff drops everything from a character at which a parser of URLs, or a library in C, stops reading.
func cutOff(p string) string {
	if i := strings.IndexAny(p, "?#\x00"); i >= 0 {
		return p[:i]
	}
	return p
}

// decodeDots decodes only the dots, as the URL class of JavaScript does.
func decodeDots(p string) string {
	return strings.ReplaceAll(strings.ReplaceAll(p, "%2e", "."), "%2E", ".")
}

func turnBackslashes(p string) string { return strings.ReplaceAll(p, `\`, "/") }

// dropParameters cuts each segment at its semicolon, as Java's servlet containers do.
func dropParameters(p string) string {
	if !strings.Contains(p, ";") {
		return p
	}
	segments := strings.Split(p, "/")
	for i, segment := range segments {
		segments[i], _, _ = strings.Cut(segment, ";")
	}
	return strings.Join(segments, "/")
}

// decode decodes the valid escapes. Unlike url.PathUnescape, and like most servers, it keeps the invalid ones.
func decode(p string) string {
	if !strings.Contains(p, "%") {
		return p
	}
	out := make([]byte, 0, len(p))
	for i := 0; i < len(p); i++ {
		if p[i] == '%' && i+2 < len(p) {
			if longer, err := hex.AppendDecode(out, []byte(p[i+1:i+3])); err == nil {
				out = longer
				i += 2
				continue
			}
		}
		out = append(out, p[i])
	}
	return string(out)
}

// resolveDots removes dot segments as RFC 3986 does. Unlike path.Clean, it counts an empty segment as a segment.
func resolveDots(p string) string {
	var kept []string
	for segment := range strings.SplitSeq(strings.TrimPrefix(p, "/"), "/") {
		switch segment {
		case ".":
		case "..":
			kept = kept[:max(0, len(kept)-1)]
		default:
			kept = append(kept, segment)
		}
	}
	return "/" + strings.Join(kept, "/")
}
