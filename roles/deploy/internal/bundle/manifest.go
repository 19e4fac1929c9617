// Package bundle implements deployment bundles. A bundle is a deterministic tar archive of a canonical manifest and the
// modules that it names.
package bundle

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// These constants are the limits of a bundle. Sizes are in bytes.
const (
	MaxArtifact = 32 << 20
	MaxModule   = 8 << 20
	MaxManifest = 1 << 20
	MaxModules  = 256
	MaxVectors  = 64 // the maximum number of test vectors for each module

	MinMemory     = 64 << 10
	DefaultMemory = 64 << 20
	MaxMemory     = 256 << 20

	DefaultDeadline = time.Second
	MaxDeadline     = 5 * time.Second
)

// Format is the version of the manifest.
const Format = 1

// These are the prefixes and names of modules that have a special meaning to the daemon.
const (
	AdmissionPrefix = "admission."
	HookPrefix      = "hook."
	DocsCatalog     = "docs.catalog" // data, not code: a JSON object of Markdown pages by path
)

// Digest is a SHA-256, written "sha256:" and 64 hex digits.
type Digest string

// DigestOf hashes b.
func DigestOf(b []byte) Digest { return DigestFromSum(sha256.Sum256(b)) }

// DigestFromSum formats a hash as a Digest.
func DigestFromSum(sum [sha256.Size]byte) Digest {
	return Digest("sha256:" + hex.EncodeToString(sum[:]))
}

// Hex is the digest without its prefix.
func (d Digest) Hex() string { return strings.TrimPrefix(string(d), "sha256:") }

// Short abbreviates a revision for display. The empty digest stands for the empty module set.
func (d Digest) Short() string {
	if d == "" {
		return "empty"
	}
	return fmt.Sprintf("%.12s", d.Hex())
}

// Manifest describes the full module set of a bundle.
type Manifest struct {
	Format         int            `json:"format"`
	Repository     string         `json:"repository"`
	SourceSHA      string         `json:"source_sha"`
	BuildID        string         `json:"build_id"` // a hash of all other fields
	Toolchain      string         `json:"toolchain"`
	ABI            string         `json:"abi"`
	Classification Classification `json:"classification"`
	Image          Digest         `json:"image,omitempty"` // the digest of a daemon binary
	Private        []File         `json:"private,omitempty"`
	Modules        []Module       `json:"modules,omitempty"` // sorted by name
}

// File is a file under the folder priv/. The bundle holds only its digest, because a running daemon cannot install it.
type File struct {
	Path   string `json:"path"`
	SHA256 Digest `json:"sha256"`
}

// Module is a module's entry in the manifest.
type Module struct {
	Name       string   `json:"name"`
	SHA256     Digest   `json:"sha256"`
	Size       int64    `json:"size"`
	Memory     int64    `json:"memory"`
	DeadlineMS int64    `json:"deadline_ms"`
	Vectors    []Vector `json:"vectors,omitempty"`
}

// Vector is a test vector: an input and the expected output, both as JSON. Every node runs a module's vectors before it accepts the module.
type Vector struct {
	Name   string `json:"name"`
	Input  string `json:"input"`
	Output string `json:"output"`
}

// Names lists the modules in order.
func (m Manifest) Names() []string {
	names := make([]string, len(m.Modules))
	for i, module := range m.Modules {
		names[i] = module.Name
	}
	return names
}

var (
	namePattern   = regexp.MustCompile(`^[a-z][a-z0-9_-]*(\.[a-z0-9][a-z0-9_-]*)+$`)
	digestPattern = lazyregexp.New(`^sha256:[0-9a-f]{64}$`)
	sourcePattern = lazyregexp.New(`^([0-9a-f]{40}|[0-9a-f]{64})$`)
	labelPattern  = lazyregexp.New(`^[ -~]{1,256}$`)
)

// CheckName returns an error if name is not a valid module name.
func CheckName(name string) error {
	if len(name) > 64 || !namePattern.MatchString(name) {
		return fmt.Errorf("module name %.80q must have the form KIND.NAME, with at most 64 lower-case letters, digits, dots, - and _", name)
	}
	return nil
}

// check validates every field but the build id.
func (m Manifest) check() error {
	for _, f := range [][2]string{{"repository", m.Repository}, {"toolchain", m.Toolchain}, {"abi", m.ABI}} {
		if !labelPattern.MatchString(f[1]) {
			return fmt.Errorf("%s %.80q must be 1 to 256 printable ASCII characters", f[0], f[1])
		}
	}
	switch {
	case m.Format != Format:
		return fmt.Errorf("format %d is unknown; this binary reads bundle format %d", m.Format, Format)
	case !sourcePattern.MatchString(m.SourceSHA):
		return fmt.Errorf("source_sha %.80q is not a full SHA of 40 or 64 lower-case hex digits", m.SourceSHA)
	case m.Classification.Class != Direct && m.Classification.Class != Structural:
		return fmt.Errorf("classification %.80q is neither %s nor %s", m.Classification.Class, Direct, Structural)
	case m.Image != "" && !digestPattern.MatchString(string(m.Image)):
		return fmt.Errorf("image %.80q is not a SHA-256 digest", m.Image)
	case len(m.Modules) > MaxModules:
		return fmt.Errorf("the bundle has %d modules; the limit is %d", len(m.Modules), MaxModules)
	}
	for _, f := range m.Private {
		if !fs.ValidPath(f.Path) || !strings.HasPrefix(f.Path, "priv/") || !digestPattern.MatchString(string(f.SHA256)) {
			return fmt.Errorf("private file %.80q needs a path under priv/ and a SHA-256", f.Path)
		}
	}
	for i, module := range m.Modules {
		if err := CheckName(module.Name); err != nil {
			return err
		}
		if i > 0 && m.Modules[i-1].Name >= module.Name {
			return fmt.Errorf("module %s is listed twice or out of order", module.Name)
		}
		if err := module.check(); err != nil {
			return fmt.Errorf("module %s: %w", module.Name, err)
		}
	}
	return nil
}

func (m Module) check() error {
	switch {
	case m.Size < 1 || m.Size > MaxModule:
		return fmt.Errorf("the module has %d bytes, but must have 1 to %d", m.Size, MaxModule)
	case m.Memory < MinMemory || m.Memory > MaxMemory:
		return fmt.Errorf("memory is %d bytes; it must be between %d and %d", m.Memory, MinMemory, MaxMemory)
	case m.DeadlineMS < 1 || m.DeadlineMS > MaxDeadline.Milliseconds():
		return fmt.Errorf("deadline is %d ms; it must be between 1 and %d", m.DeadlineMS, MaxDeadline.Milliseconds())
	case len(m.Vectors) > MaxVectors:
		return fmt.Errorf("the module has %d test vectors; the limit is %d", len(m.Vectors), MaxVectors)
	}
	for _, v := range m.Vectors {
		if v.Name == "" || !json.Valid([]byte(v.Input)) || !json.Valid([]byte(v.Output)) {
			return fmt.Errorf("test vector %.80q needs a name, a JSON input and a JSON output", v.Name)
		}
	}
	return nil
}

// buildID hashes the manifest without its build id, so that an edit of any field is noticed.
func (m Manifest) buildID() string {
	m.BuildID = ""
	return DigestOf(m.Canonical()).Hex()[:32]
}

// Changed lists the modules that were added, changed or removed between the manifests "base" and "next".
func Changed(base, next Manifest) []string {
	before := map[string]string{}
	for _, m := range base.Modules {
		before[m.Name] = m.behaviour()
	}
	changed := []string{}
	for _, m := range next.Modules {
		if before[m.Name] != m.behaviour() {
			changed = append(changed, m.Name)
		}
		delete(before, m.Name)
	}
	for name := range before {
		changed = append(changed, name)
	}
	slices.Sort(changed)
	return changed
}

func (m Module) behaviour() string { return fmt.Sprint(m.SHA256, " ", m.Memory, " ", m.DeadlineMS) }
