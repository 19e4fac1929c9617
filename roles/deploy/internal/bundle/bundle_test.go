// These tests cover reproducible bundles, tampering, size limits, and the choice of a deployment strategy.

package bundle

import (
	"archive/tar"
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/corpus"
)

const testABI = "test/1"

func sample() (Manifest, map[string][]byte) {
	return Manifest{
		Repository: "example.com/ci", SourceSHA: strings.Repeat("ab", 20), Toolchain: "go1", ABI: testABI, Classification: Classification{Class: Direct},
		Modules: []Module{
			{Name: "hook.push", Memory: 1 << 20, DeadlineMS: 100, Vectors: []Vector{{Name: "v", Input: "{}", Output: "1"}}},
			{Name: "admission.a", Memory: 1 << 20, DeadlineMS: 100},
		},
	}, map[string][]byte{"hook.push": []byte("push"), "admission.a": []byte("admit")}
}

func written(t testing.TB) ([]byte, *Artifact) {
	data, err := Write(sample())
	require.NoError(t, err)
	a, err := Read(data)
	require.NoError(t, err)
	return data, a
}

// archive packs alternating names and contents into a tar archive, without using Write.
func archive(t testing.TB, entries ...string) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for i := 0; i < len(entries); i += 2 {
		require.NoError(t, w.WriteHeader(&tar.Header{Name: entries[i], Mode: 0o644, Size: int64(len(entries[i+1]))}))
		_, err := w.Write([]byte(entries[i+1]))
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	return out.Bytes()
}

func TestSameInputProducesAnIdenticalBundle(t *testing.T) {
	data, a := written(t)
	m, code := sample()
	m.Modules[0], m.Modules[1] = m.Modules[1], m.Modules[0]
	again, err := Write(m, code)
	require.NoError(t, err)
	require.Equal(t, data, again)
	require.Equal(t, code, a.Code)
	require.Equal(t, DigestOf(data), a.Identity.Revision)
}

func TestCanonicalFormFollowsRFC8785(t *testing.T) {
	m := Manifest{Format: 1, Repository: "<\"\\/\n\x0f\u2028€>"}
	require.Equal(t, `{"abi":"","build_id":"","classification":{"class":""},"format":1,"repository":"<\"\\/\n\u000f`+"\u2028"+`€>","source_sha":"","toolchain":""}`, string(m.Canonical()))
}

func TestTamperedManifestIsRefused(t *testing.T) {
	_, a := written(t)
	const edited = "do not match its build_id"
	for _, c := range []struct{ field, from, to, cause string }{
		{"format", `"format":1`, `"format":2`, "format 2 is unknown"},
		{"repository", "example.com/ci", "example.com/cd", edited},
		{"source sha", `"abab`, `"cdab`, edited},
		{"short source sha", `"abab`, `"`, "not a full SHA"},
		{"build id", a.Manifest.BuildID, strings.Repeat("0", 32), edited},
		{"toolchain", "go1", "go2", edited},
		{"abi", testABI, "test/2", edited},
		{"classification", string(Direct), string(Structural), edited},
		{"module digest", DigestOf([]byte("push")).Hex(), strings.Repeat("0", 64), "hook.push does not match its sha256"},
		{"module size", `"size":4`, `"size":3`, "its size in the manifest is 3"},
		{"module memory", `"memory":1048576`, `"memory":2097152`, edited},
		{"module deadline", `"deadline_ms":100`, `"deadline_ms":900000`, "deadline is 900000 ms"},
		{"vector", `"output":"1"`, `"output":"2"`, edited},
		{"module name", `"admission.a"`, `"../x"`, `module name "../x"`},
		{"unknown field", `{"abi"`, `{"a":1,"abi"`, `unknown field "a"`},
		{"repeated field", `{"abi"`, `{"abi":"x","abi"`, "canonical"},
		{"white space", `{"abi"`, `{ "abi"`, "canonical"},
	} {
		t.Run(c.field, func(t *testing.T) {
			text := string(a.Manifest.Canonical())
			require.Contains(t, text, c.from)
			_, err := Read(archive(t, manifestEntry, strings.Replace(text, c.from, c.to, 1), "modules/admission.a", "admit", "modules/hook.push", "push"))
			require.ErrorContains(t, err, c.cause)
		})
	}
}

func TestBadArchiveIsRefused(t *testing.T) {
	data, a := written(t)
	m := string(a.Manifest.Canonical())
	for cause, bad := range map[string][]byte{
		"looking for manifest.json":       nil,
		`contains "../x" where`:           archive(t, manifestEntry, m, "../x", "admit"),
		"looking for modules/hook.push":   archive(t, manifestEntry, m, "modules/admission.a", "admit"),
		`"extra", which its manifest`:     archive(t, manifestEntry, m, "modules/admission.a", "admit", "modules/hook.push", "push", "extra", ""),
		"admission.a does not match":      bytes.Replace(data, []byte("admit"), []byte("ADMIT"), 1),
		"cut short or was packed again":   data[:len(data)-512],
		"manifest.json has 1048577 bytes": archive(t, manifestEntry, strings.Repeat(" ", MaxManifest+1)),
		"admission.a has 8388609 bytes":   archive(t, manifestEntry, m, "modules/admission.a", strings.Repeat(" ", MaxModule+1)),
		"bundle is larger than":           make([]byte, MaxArtifact+1),
	} {
		_, err := Read(bad)
		require.ErrorContains(t, err, cause)
	}
	many, code := sample()
	for i := range MaxModules {
		many.Modules = append(many.Modules, Module{Name: fmt.Sprint("hook.", i)})
	}
	_, err := Write(many, code)
	require.ErrorContains(t, err, "258 modules")
}

func TestDeploymentStrategyDependsOnWhatTheBundleChanges(t *testing.T) {
	live := Manifest{ABI: testABI, Private: []File{{"priv/a", "1"}}}
	for reason, candidate := range map[string]Manifest{
		"priv/a changed":       {ABI: testABI, Private: []File{{"priv/a", "2"}}},
		"priv/a changed, and":  {ABI: testABI},
		"priv/b changed":       {ABI: testABI, Private: []File{{"priv/a", "1"}, {"priv/b", "1"}}},
		"another daemon image": {ABI: testABI, Private: live.Private, Image: "sha256:1"},
		`targets ABI "test/2"`: {ABI: "test/2", Private: live.Private},
	} {
		// Make the manifest wrongly claim the strategy Direct. CheckDirect must work out the strategy itself, instead of trusting the manifest.
		candidate.Classification.Class = Direct
		require.ErrorContains(t, CheckDirect(live, candidate, testABI), reason)
	}
	newer := Manifest{ABI: testABI, Toolchain: "newer", Private: live.Private, Modules: []Module{{Name: DocsCatalog}}, Classification: Classification{Class: Direct}}
	require.NoError(t, CheckDirect(live, newer, testABI))
}

func TestAllowlistErrorNamesEveryRefusedModule(t *testing.T) {
	allow := Allowlist{"hook.", "admission.a"}
	require.NoError(t, allow.Check([]string{"hook.push", "admission.a"}))
	require.ErrorContains(t, allow.Check([]string{"admission.ab", "hook.push", "hooks.x"}), ": admission.ab, hooks.x")
	require.Error(t, Allowlist{}.Check([]string{"hook.push"}))
}

func TestBundleDiffListsAddedModifiedAndRemovedModules(t *testing.T) {
	base := Manifest{Modules: []Module{{Name: "a.same"}, {Name: "a.code", SHA256: "1"}, {Name: "a.limit"}, {Name: "a.gone"}}}
	next := Manifest{Modules: []Module{{Name: "a.same"}, {Name: "a.code", SHA256: "2"}, {Name: "a.limit", Memory: 1}, {Name: "a.new"}}}
	require.Equal(t, []string{"a.code", "a.gone", "a.limit", "a.new"}, Changed(base, next))
}

// FuzzRead checks that Write reproduces every bundle that Read accepts.
func FuzzRead(f *testing.F) {
	data, a := written(f)
	corpus.Add(f, "two modules", data)
	corpus.Add(f, "cut short", data[:700])
	corpus.Add(f, "a bare manifest", a.Manifest.Canonical())
	corpus.Add(f, "a path that leaves", archive(f, "../x", ""))
	corpus.Add(f, "bytes after the end", append(bytes.Clone(data), 1))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = ParseManifest(data)
		a, err := Read(data)
		if err != nil {
			return
		}
		_, _ = a.Docs()
		again, err := Write(a.Manifest, a.Code)
		require.NoError(t, err)
		require.Equal(t, data, again)
	})
}
