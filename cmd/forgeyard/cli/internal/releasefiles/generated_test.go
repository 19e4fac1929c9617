// This file tests the fields that ship adds to a service's file, and that it reads an archive in place.

package releasefiles

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

func TestPortAndHealthAreAddedOnlyIfTheServiceFileOmitsThem(t *testing.T) {
	const (
		frontPage = "health: {front_page: true}"
		check     = `"Healthcheck": {"Test": ["CMD-SHELL", "test $A > 'b'"], "StartPeriod": 30000000000}`
	)
	generated := &model.LiveService{Port: 80, Health: service.Health{FrontPage: new(true)}}
	read := func(t *testing.T, text string) service.Service {
		s, err := servicefile.ReadService("service.yaml", strings.NewReader(text), service.Service.ValidateAlone)
		require.NoError(t, err, text)
		return s
	}
	for name, c := range map[string]struct {
		file, config string
		live         *model.LiveService
		want         string
	}{
		"no file":               {"", "", nil, "port: 3000\n" + frontPage},
		"HEALTHCHECK":           {"", check, nil, "port: 3000\nhealth: {command: [/bin/sh, -c, \"test $A > 'b'\"], within: 4m}"},
		"HEALTHCHECK as a list": {"", `"Healthcheck": {"Test": ["CMD", "/app", "true"]}`, nil, "port: 3000\nhealth: {command: [/app, 'true'], within: 3m}"},
		"HEALTHCHECK NONE":      {"", `"Healthcheck": {"Test": ["NONE"]}`, generated, "port: 80\n" + frontPage},
		"always a file":         {"drain: 1s", check, nil, "drain: 1s\nport: 3000"},
		"live on $PORT":         {"drain: 1s", "", &model.LiveService{Image: "image"}, "drain: 1s"},
		"a first file":          {"health: {within: 5s}\r\nport:\r\n", "", generated, "port: 80\nhealth: {within: 5s, front_page: true}"},
		"its own values":        {"port: 1\nhealth: /up", check, generated, "port: 1\nhealth: /up"},
		"turned off":            {"health: {front_page: false}", check, generated, "port: 80\nhealth: {front_page: false}"},
		"no init":               {"init: false", check, generated, "init: false\nport: 80\n" + frontPage},
		"an empty process":      {"processes:\n  web:\n  job: work", "", nil, "processes: {web: {port: 3000}, job: work}"},
		"a bare command":        {"processes: {web: serve}", "", nil, "processes: {web: {run: serve, port: 3000}}"},
		"an alias":              {"processes: {job: &p {run: a}, web: *p}", "", nil, "processes: {job: a, web: {run: a, port: 3000}}"},
		"an anchor":             {"processes: {web: &p {run: a}, job: *p}", "", generated, "processes: {job: a, web: {run: a, port: 80, " + frontPage + "}}"},
		"a merge":               {"x-a: &a {health: {within: 5s}}\n<<: *a", "", generated, "port: 80\nhealth: {within: 5s, front_page: true}"},
	} {
		t.Run(name, func(t *testing.T) {
			check, err := readHealthcheck(inMemory("", []byte(`{"config": {`+c.config+`}}`)))
			require.NoError(t, err)
			to := &Uploader{Plan: model.ShipmentPlan{Live: c.live}}
			s := Shipment{To: to, exposed: []int{22, 3000}, healthcheck: check}
			text := "image: image\n" + c.file
			got, err := s.complete([]byte(text), read(t, text), Sources{Generate: c.file == ""}, service.Settings{Domains: []string{"shop.test"}})
			require.NoError(t, err)
			require.Equal(t, read(t, "image: image\n"+c.want), read(t, string(got)))
		})
	}
}

func TestShipRequiresAnImageIfTheServiceFileUsesOne(t *testing.T) {
	file := filepath.Join(t.TempDir(), "service.yaml")
	require.NoError(t, os.WriteFile(file, []byte("image: image\nport: 3000"), 0o600))
	s := Shipment{To: &Uploader{Plan: model.ShipmentPlan{Live: &model.LiveService{Image: "image"}}}}
	err := s.Gather(t.Context(), Output{}, Sources{Service: file}, service.Settings{})
	require.ErrorContains(t, err, "no image to ship")
}

func TestImageArchiveIsReadWithoutATemporaryCopy(t *testing.T) {
	s, err := gather(t, project(t), Sources{Image: "shop.tar"})
	require.NoError(t, err)
	_, name, _ := strings.Cut(blobName("layer"), "/")
	source, _, _ := s.Files[s.index("image/"+name)].content.(*io.SectionReader).Outer()
	require.Same(t, s.spool.archive, source)
}

func TestHealthcheckGetsAtLeastTheTimeThatDockerGivesIt(t *testing.T) {
	for fields, want := range map[string]time.Duration{
		``:                                       3 * time.Minute,
		`"Interval": 10000000000, "Retries": 12`: 8 * time.Minute,
		`"Interval": 300000000000, "Timeout": 3000000000`:                                        909 * time.Second,
		`"Interval": 1000000000, "Timeout": 1000000000`:                                          time.Minute,
		`"StartPeriod": 600000000000, "Retries": 1`:                                              690 * time.Second,
		`"Interval": -1, "Retries": -1, "StartPeriod": -1`:                                       3 * time.Minute,
		`"Interval": 9223372036854775807, "Timeout": 9223372036854775807, "Retries": 2147483647`: time.Hour,
	} {
		check, err := readHealthcheck(inMemory("", []byte(`{"config": {"Healthcheck": {`+fields+`}}}`)))
		require.NoError(t, err)
		require.Equal(t, want, check.startTime(), fields)
	}
}

func TestPinChangesOnlyTheImageOfAServiceFile(t *testing.T) {
	digest := "sha256:" + strings.Repeat("a", 64)
	for _, text := range []string{
		"image: shop:1\nport: 80", "\ufeff---\r\nimage: 'shop:1' # old\r\nport: 80\r\n...\r\n", `{"image": "shop:1", "port": 80}`,
		"image: &i shop:1\nx-copy: *i\nport: 80", "x-i: &i shop:1\nimage: *i\nport: 80", "x-a: &a {image: 'shop:1', port: 80}\n<<: *a",
	} {
		s := Shipment{Pulled: "shop:1", serviceFile: "service.yaml", Files: []File{inMemory("service.yaml", []byte(text))}}
		require.NoError(t, s.Pin(digest), text)
		pinned, err := s.Files[0].read()
		require.NoError(t, err)
		got, err := servicefile.ReadService("service.yaml", strings.NewReader(string(pinned)), service.Service.ValidateAlone)
		require.NoError(t, err, text)
		require.Equal(t, service.Service{Image: "shop:1@" + digest, Port: 80}, got, text)
	}
}
