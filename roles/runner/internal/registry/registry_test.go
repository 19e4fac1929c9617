// These tests cover failed pushes and a job's access to blobs. The tests with real clients are in
// testkit/suites/services.

package registry

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/corpus"
)

// memoryStore is an in-memory fake of the blob storage behind a job's registry.
type memoryStore struct {
	blobs sync.Map
	full  bool
}

func (m *memoryStore) Claim(_ context.Context, d digest.Digest) (int64, bool, error) {
	text, _ := m.blobs.Load(d)
	blob, present := text.([]byte)
	return int64(len(blob)), present, nil
}

func (m *memoryStore) Put(_ context.Context, d digest.Digest, _ int64, file string) error {
	text, err := os.ReadFile(file)
	if m.full {
		return errors.New("the artifact store is full")
	}
	m.blobs.Store(d, text)
	return err
}

func (m *memoryStore) Get(_ context.Context, d digest.Digest, w io.Writer) error {
	text, present := m.blobs.Load(d)
	if !present {
		return errors.New("damaged")
	}
	_, err := w.Write(text.([]byte))
	return err
}

type job struct {
	*Session
	t      *testing.T
	store  *memoryStore
	client *http.Client
}

func newJob(t *testing.T) job {
	server, store := NewServer(t.TempDir(), slog.Default()), &memoryStore{}
	session, err := server.Open(t.Context(), store, t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() { session.Close(); require.NoError(t, server.Close()) })
	return job{session, t, store, http.DefaultClient}
}

// ask sends a request. It returns the response's status and body as one string, and its Location header.
func (j job) ask(method, path, body string) (answer, location string) {
	r, err := http.NewRequest(method, "http://"+j.Address+path, strings.NewReader(body))
	require.NoError(j.t, err)
	r.SetBasicAuth(User, j.Password)
	r.Close = true
	resp, err := j.client.Do(r)
	require.NoError(j.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	require.NoError(j.t, err)
	return fmt.Sprint(resp.StatusCode, " ", string(text)), resp.Header.Get("Location")
}

func (j job) expect(want, method, path, body string) (location string) {
	j.t.Helper()
	answer, location := j.ask(method, path, body)
	require.Regexp(j.t, "^"+want, answer, "%s %s", method, path)
	return location
}

func describe(text string) string {
	return fmt.Sprintf(`{"digest": %q, "size": %d}`, digest.FromString(text), len(text))
}

const uploads = "/v2/a/b/blobs/uploads/"

func TestRegistryValidatesBlobUploads(t *testing.T) {
	j, d := newJob(t), digest.FromString("layer").String()
	j.expect("400 .*have the digest", "POST", uploads+"?digest="+d, "other")
	j.expect("400 .*not a digest", "POST", uploads+"?digest=sha256:../x", "layer")
	j.expect("404", "HEAD", "/v2/a/b/blobs/"+d, "")

	t.Log("a chunk is cut off")
	upload := j.expect("202", "POST", uploads+"?mount="+d, "")
	conn, err := net.Dial("tcp", j.Address)
	require.NoError(t, err)
	defer conn.Close()
	login := base64.StdEncoding.EncodeToString([]byte(User + ":" + j.Password))
	_, err = fmt.Fprintf(conn, "PATCH %s HTTP/1.1\r\nHost: a\r\nAuthorization: Basic %s\r\nContent-Length: 5\r\n\r\nlay", upload, login)
	require.NoError(t, err)
	require.NoError(t, conn.(*net.TCPConn).CloseWrite())
	_, err = io.ReadAll(conn)
	require.NoError(t, err)
	j.expect("404 .*start it again", "PUT", upload+"?digest="+d, "er")

	j.store.full = true
	j.expect("201", "POST", uploads+"?digest="+d, "layer")
	require.Error(t, j.blobs.awaitStored(t.Context(), digest.Digest(d)))
	j.expect("409 .*the artifact store is full", "PUT", "/v2/a/manifests/tag", `{"schemaVersion": 2, "config": `+describe("layer")+`}`)
	j.WaitForStore()
	j.expect("409 .*the artifact store is full", "POST", uploads+"?digest="+d, "layer")
	j.expect("404", "HEAD", "/v2/a/b/blobs/"+d, "")
	j.store.full = false

	t.Log("the agent's disk is full")
	upload = j.expect("202", "POST", uploads, "")
	file := filepath.Join(j.dir, filepath.Base(upload))
	require.NoError(t, errors.Join(os.Remove(file), os.Symlink("/dev/full", file)))
	j.expect("409 .*no space left", "PATCH", upload, "lay")

	upload = j.expect("202", "POST", uploads, "")
	j.expect("201", "PUT", j.expect("202", "PATCH", upload, "lay")+"?digest="+d, "er")
	j.expect("200 layer", "GET", "/v2/a/b/blobs/"+d, "")
	j.expect("201", "POST", uploads+"?mount="+d, "")
	left, err := os.ReadDir(j.dir)
	require.NoError(t, err)
	require.Empty(t, left)

	j.Close()
	j.expect("401", "GET", "/v2/a/b/blobs/"+d, "")
}

func TestRegistryRefusesAManifestWhoseBlobsAreMissing(t *testing.T) {
	j := newJob(t)
	has := func(text string) { j.store.blobs.Store(digest.FromString(text), []byte(text)) }
	image := `{"schemaVersion": 2, "config": ` + describe("config") + `, "layers": [` + describe("layer") + `]}`
	index := `{"schemaVersion": 2, "manifests": [` + describe(image) + `]}`
	has("config")
	j.expect("400 .*has not pushed", "PUT", "/v2/a/manifests/tag", image)
	has(image)
	j.expect("400 .*has not pushed", "PUT", "/v2/a/manifests/tag", index)
	byDigest := "/v2/a/manifests/" + digest.FromString(image).String()
	j.expect("404", "HEAD", byDigest, "") // The registry must report the manifest as missing, or the client would not send the layer.
	has("layer")
	j.expect("200", "HEAD", byDigest, "")
	j.expect("400 .*has 5 bytes, not 6", "PUT", "/v2/a/manifests/tag", strings.Replace(image, `"size": 5`, `"size": 6`, 1))
	j.expect("400 .*has the digest", "PUT", "/v2/a/manifests/"+digest.FromString("other").String(), image)
	j.expect("400 .*neither an image nor an index", "PUT", "/v2/a/manifests/tag", `{"schemaVersion": 1}`)
	j.expect("404", "GET", "/v2/a/manifests/tag", "")

	j.expect("201", "PUT", "/v2/a/manifests/tag", index)
	root, _ := j.Tagged("tag")
	blobs, err := j.Blobs(t.Context(), root)
	require.NoError(t, err)
	require.ElementsMatch(t, []digest.Digest{digest.FromString(index), digest.FromString(image), digest.FromString("config"), digest.FromString("layer")}, blobs)
}

func TestLayerMissingFromTheArtifactStoreMustBePushedAgain(t *testing.T) {
	j, d := newJob(t), digest.FromString("layer")
	j.store.blobs.Store(d, []byte("layer"))
	j.expect("201", "PUT", "/v2/a/manifests/tag", `{"schemaVersion": 2, "config": `+describe("layer")+`}`)
	j.store.blobs.Delete(d)
	require.Error(t, j.blobs.copyTo(t.Context(), d, io.Discard))
	_, err := j.Blobs(t.Context(), j.Pushes()[0].Image)
	require.ErrorContains(t, err, d.String())
	j.expect("404", "HEAD", "/v2/a/manifests/tag", "")

	j.expect("201", "POST", uploads+"?digest="+d.String(), "layer")
	_, err = j.Blobs(t.Context(), j.Pushes()[0].Image)
	require.NoError(t, err)
	j.expect("200 layer", "GET", "/v2/a/blobs/"+d.String(), "")
}

func TestRegistryKeepsTheTagsOfEachRepositorySeparate(t *testing.T) {
	j := newJob(t)
	for _, name := range []string{"web", "worker"} {
		j.store.blobs.Store(digest.FromString(name), []byte(name))
		j.expect("201", "PUT", "/v2/"+name+"/manifests/latest", `{"schemaVersion": 2, "config": `+describe(name)+`}`)
	}
	for repository, want := range map[string]string{"web": "web", "worker": "worker", "other": "worker"} {
		j.expect("200 .*"+digest.FromString(want).String(), "GET", "/v2/"+repository+"/manifests/latest", "")
	}
}

func FuzzManifest(f *testing.F) {
	image := `{"schemaVersion": 2, "config": ` + describe("config") + `, "layers": [` + describe("layer") + `]}`
	for name, text := range map[string]string{
		"image": image, "index": `{"schemaVersion": 2, "manifests": [` + describe(image) + `]}`, "cut": image[:40], "null": "null",
		"both": strings.Replace(image, "layers", "manifests", 1),
	} {
		corpus.Add(f, name, []byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if m, err := parseManifest(text); err == nil {
			require.NotEqual(t, len(m.blobs) == 0, len(m.children) == 0)
		}
	})
}
