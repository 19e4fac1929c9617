// This file tests what a shipment holds for each way of naming an image, and which mistakes it refuses.

package releasefiles

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

type tree map[string]string

func (files tree) with(name, text string) tree {
	files = maps.Clone(files)
	files[name] = text
	return files
}

func blobName(text string) string {
	return "layout/blobs/sha256/" + artifact.DigestOf([]byte(text)).Hex()
}

func descriptor(text string) string {
	return fmt.Sprintf(`{"digest": %q, "size": %d}`, artifact.DigestOf([]byte(text)).String(), len(text))
}

// configWith returns the configuration of an image that has the same layer a number of times.
func configWith(layers int) string {
	id := fmt.Sprintf("%q", artifact.DigestOf([]byte("layer")).String())
	return `{"rootfs": {"diff_ids": [` + strings.Join(slices.Repeat([]string{id}, layers), ", ") + `]}}`
}

// project returns a test file tree with two container images. One is an OCI layout that contains a stale blob, and the other is a tar archive.
func project(t *testing.T) tree {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, f := range [][2]string{
		{"layer.tar", "layer"}, {"c.json", configWith(1)},
		{"manifest.json", `[{"Config": "c.json", "Layers": ["layer.tar"]}]`},
	} {
		require.NoError(t, w.WriteHeader(&tar.Header{Name: f[0], Size: int64(len(f[1]))}))
		_, err := io.WriteString(w, f[1])
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	manifest := fmt.Sprintf(`{"config": %s, "layers": [%s, %[2]s]}`, descriptor(configWith(2)), descriptor("layer"))
	files := tree{
		"service.yaml": "port: 80\n", "shop.tar": archive.String(),
		"layout/oci-layout": "{}", "layout/index.json": `{"manifests": [` + descriptor(manifest) + `]}`,
	}
	for _, blob := range []string{manifest, configWith(2), "layer", "stale"} {
		files[blobName(blob)] = blob
	}
	return files
}

func gather(t *testing.T, files tree, from Sources) (*Shipment, error) {
	t.Chdir(t.TempDir())
	t.Setenv("PATH", "") // With an empty PATH, neither Podman nor Docker is found.
	for name, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o700))
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	}
	s := &Shipment{To: &Uploader{}}
	t.Cleanup(s.Close)
	settings := service.Settings{Name: "shop/production", Listen: ":80"}
	return s, s.Gather(t.Context(), Output{Note: t.Logf}, from, settings)
}

func TestImageIsFoundThroughFlagsOrTheServiceFile(t *testing.T) {
	const pulled = "127.0.0.1:5000/shop:1"
	for name, c := range map[string]struct {
		service string
		from    Sources
		want    string // the expected value of the service file's `image` field
	}{
		"a layout":                   {"port: 80", Sources{Image: "layout"}, "image"},
		"an archive":                 {"port: 80", Sources{Image: "shop.tar"}, "image"},
		"an archive in the file":     {"image: shop.tar", Sources{}, "shop.tar"},
		"an archive of --file":       {"image: web", Sources{Files: []string{"shop.tar=web", "service.yaml"}}, "web"},
		"a layout in the file":       {"image: layout", Sources{}, "layout"},
		"in place of a registry's":   {"image: old:1\nport: 80", Sources{Image: "shop.tar"}, "image"},
		"a registry's":               {"image: image", Sources{Image: pulled}, pulled},
		"a registry's in the file":   {"image: " + pulled, Sources{}, pulled},
		"a short name, by --from":    {"port: 80", Sources{Image: "nginx:1", From: Registry}, "nginx:1"},
		"JSON":                       {`{"port": 80}`, Sources{Image: pulled}, pulled},
		"CRLF and a byte order mark": {"\ufeffport: 80\r\n", Sources{Image: pulled}, pulled},
		"an end marker":              {"---\nport: 80\n...\n", Sources{Image: pulled}, pulled},
		"an indented file":           {"  port: 80\n", Sources{Image: pulled}, pulled},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := gather(t, project(t).with("service.yaml", c.service), c.from)
			require.NoError(t, err)
			contents := tree{}
			for _, f := range s.Files {
				text, err := os.ReadFile(f.path)
				if f.path == "" {
					text, err = io.ReadAll(io.NewSectionReader(f.content, 0, f.Size))
				}
				require.NoError(t, err)
				require.Equal(t, artifact.DigestOf(text), f.Digest, f.Name)
				contents[f.Name] = string(text)
			}
			require.Regexp(t, `image: "?`+c.want, contents["service.yaml"])
			if strings.Contains(c.want, ":") {
				require.Equal(t, c.want, s.Pulled)
				require.Len(t, contents, 1)
				return
			}
			require.Len(t, contents, 6, "the service's file, the marker, the index, the manifest, the configuration and one layer")
			require.Equal(t, "layer", contents[c.want+strings.TrimPrefix(blobName("layer"), "layout")])
		})
	}
}

func TestShipRefusesInvalidInputBeforeUploadingAnything(t *testing.T) {
	files, layout := project(t), Sources{Image: "layout"}
	for want, c := range map[string]struct {
		files tree
		from  Sources
	}{
		"the service's file cannot be read":        {tree{}, Sources{}},
		"service.yaml:3":                           {files.with("service.yaml", "port: 80\n\nhelth: /up"), layout},
		"neither a file nor a local image":         {files, Sources{Image: "shop:1"}},
		"not an archive written by podman save":    {files.with("shop.tar", files["shop.tar"][:514]), Sources{Image: "shop.tar"}},
		"is not an OCI layout":                     {files, Sources{Image: "layout/blobs"}},
		"the OCI image layout is damaged":          {files.with(blobName("layer"), "lay"), layout},
		"the OCI image layout is incomplete":       {files.with("layout/index.json", `{"manifests": [`+descriptor("gone")+`]}`), layout},
		"must name one":                            {files.with("layout/index.json", `{"manifests": [`+forAMD64("a")+`, `+forAMD64("b")+`]}`), layout},
		"names 2 images":                           {files.with("layout/index.json", `{"manifests": [`+descriptor("a")+`, `+descriptor("b")+`]}`), layout},
		"--from needs --image":                     {files, Sources{From: Docker}},
		"the release has no file \"./shop\"":       {files.with("service.yaml", "run: [./shop]"), Sources{}},
		"the release has no OCI layout or archive": {files.with("service.yaml", "image: image"), Sources{}},
	} {
		t.Run(want, func(t *testing.T) {
			_, err := gather(t, c.files, c.from)
			require.ErrorContains(t, err, want)
		})
	}
}

func TestVersionChangesOnlyWhenTheContentChanges(t *testing.T) {
	version := func(files tree, image string) string {
		s, err := gather(t, files, Sources{Image: image})
		require.NoError(t, err)
		return s.Version()
	}
	files := project(t)
	first := version(files, "shop.tar")
	require.Regexp(t, `^[0-9a-f]{12}$`, first)
	require.Equal(t, first, version(files.with("renamed.tar", files["shop.tar"]), "renamed.tar"))
	require.NotEqual(t, first, version(files.with("service.yaml", "port: 81"), "shop.tar"))
	require.NotEqual(t, version(files, "a.example.org/shop:1"), version(files, "a.example.org/shop:2"))
}

func forAMD64(manifest string) string {
	return `{"platform": {"os": "linux", "architecture": "amd64"}, ` + descriptor(manifest)[1:]
}

func TestImageWithoutAServiceFileUsesItsOnlyExposedPort(t *testing.T) {
	for name, c := range map[string]struct {
		exposed string
		port    int
		want    string
	}{
		"one port":            {`"3000/tcp": {}`, 0, "port: 3000\n"},
		"no protocol":         {`"3000": {}`, 0, "port: 3000\n"},
		"one besides UDP":     {`"3000/tcp": {}, "53/udp": {}`, 0, "port: 3000\n"},
		"the flag":            {`"80/tcp": {}, "443/tcp": {}`, 8080, "port: 8080\n"},
		"none":                {``, 0, "exposes no TCP port"},
		"only UDP":            {`"53/udp": {}`, 0, "exposes no TCP port"},
		"one of a base image": {`"3000/tcp": {}, "80/tcp": {}`, 0, "several ports (80, 3000)"},
		"one besides SSH":     {`"22/tcp": {}, "3000/tcp": {}`, 0, "port: 3000\n"},
		"a range":             {`"8000-8010/tcp": {}`, 0, "several ports (8000, 8010)"},
	} {
		t.Run(name, func(t *testing.T) {
			config := `{"config": {"ExposedPorts": {` + c.exposed + `}}}`
			manifest := `{"config": ` + descriptor(config) + `}`
			s, err := gather(t, tree{
				"layout/oci-layout": "{}", "layout/index.json": `{"manifests": [` + descriptor(manifest) + `]}`,
				blobName(manifest): manifest, blobName(config): config,
			}, Sources{Image: "layout", Generate: true, Port: c.port})
			if err != nil {
				require.ErrorContains(t, err, c.want)
				return
			}
			text, err := s.Files[s.index("service.yaml")].read()
			require.NoError(t, err)
			require.Equal(t, "image: image\n"+c.want, string(text))
		})
	}
	_, err := gather(t, tree{}, Sources{Image: "127.0.0.1:5000/shop:1", Generate: true})
	require.ErrorContains(t, err, "does not read the ports of a registry's image")
}

func TestAnArchiveIsRefusedAsAServiceFile(t *testing.T) {
	archive := filepath.Join(t.TempDir(), "shop.tar")
	require.NoError(t, os.WriteFile(archive, nil, 0o600))
	require.NoError(t, os.Truncate(archive, 3<<30))
	err := new(Shipment).Gather(t.Context(), Output{}, Sources{Service: archive}, service.Settings{})
	require.ErrorContains(t, err, "shop.tar: the file is too large; it may have at most 1 MiB")
}
