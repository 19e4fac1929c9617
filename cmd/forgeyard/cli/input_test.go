// This file tests input in the forms in which people really save and type it. Each must give the same result as the
// canonical form, or an error that names the cause.

package cli

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

func savedAs(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "forgeyard.ron")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestSettingsAcceptCommonSpellingsOfValues(t *testing.T) {
	t.Setenv("HOME", "/home/u")
	for _, c := range []struct{ file, env, setting, want string }{
		{file: `(retention:(runs:"30d"))`, setting: "retention.runs", want: `"720h0m0s"`},
		{file: `(data_dir:"~/forgeyard")`, setting: "admin.socket", want: `"/home/u/forgeyard/admin.sock"`},
		{file: `(postgres:(app:File("~/app.url")))`, setting: "postgres.app", want: `File("/home/u/app.url")`},
		{file: `(data_dir:"/caf\xc3\xa9")`, setting: "data_dir", want: `"/café"`},
		{file: "#![type = \"Config\"]\r\n(data_dir: \"/a\")\r\n", setting: "data_dir", want: `"/a"`},
		{file: "\xff\xfe(\x00)\x00", env: "FORGEYARD_HTTP_LISTEN=[::1]:7480", setting: "http.listen", want: `"[::1]:7480"`},
		{file: "()", env: "FORGEYARD_CLUSTER_SEEDS=[::1]:1, [::2]:2\r", setting: "cluster.seeds", want: `["[::1]:1", "[::2]:2"]`},
		{file: "()", env: `FORGEYARD_CLUSTER_SEEDS=["a:1"]`, setting: "cluster.seeds", want: `["a:1"]`},
	} {
		s := invoke(t, nil, func(s *screen) { s.Environ = []string{c.env} }, "config", "show", "--config", savedAs(t, c.file), "-o", "json")
		require.Zero(t, s.code, s.err.String())
		var shown ConfigShow
		require.NoError(t, json.Unmarshal(s.out.Bytes(), &shown))
		values := map[string]string{}
		for _, x := range shown.Settings {
			values[x.Path] = x.Value
		}
		require.Equal(t, c.want, values[c.setting], c.file)
	}
}

func TestConfigCheckRefusesSettingsThatWouldFailAtStartup(t *testing.T) {
	for file, want := range map[string]string{
		"# my fleet\n(data_dir: \"/a\")":                                         ":1:1: comments start with //",
		`(data_dir: “/a”)`:                                                       "typographic quote",
		`(data_dir: "/caf\xe9")`:                                                 "not UTF-8",
		`(postgres:(app:"garbage"))`:                                             "postgres.app: is not a PostgreSQL connection string",
		`(postgres:(owner:"jdbc:postgresql://h/d?password=s3cret"))`:             "postgres.owner: is a JDBC URL",
		`(postgres:(app: r#""postgres://u:s3cret@h/d""#))`:                       "has quotes",
		`(postgres:(app:"postgres://u:s3cret@h/d" owner:"x"))`:                   `missing ","`,
		`(postgres:(app:"postgres://u:s3cret/x@h/d"))`:                           "special characters of the password",
		`(postgres:(app:"host=h password=s3cret sslmode=maybe"))`:                "sslmode",
		`(postgres:"postgres://u:s3cret@a.very.long.host.name.example.org/db")`:  "expected a struct",
		`(postgres:(app:File("` + savedAs(t, `'postgres://u:s3cret@h'`) + `")))`: "has quotes",
		`(postgres:(app:File("/no/such/file")))`:                                 "postgres.app: read secret",
		`(cas:(url:"s4://key:s3cret@bucket"))`:                                   "cas.url",
		`(cluster:(mode:Distributed), data_dir:"/no/such/dir")`:                  "node.crt",
		`(api:(tokens:(keys:["/no/such/key.pub"])))`:                             "api.tokens.keys",
	} {
		s := invoke(t, nil, nil, "config", "check", savedAs(t, file))
		require.Equal(t, shell.ExitUsage, s.code, file)
		require.Contains(t, s.err.String(), want)
		require.NotContains(t, s.err.String(), "s3cret")
	}
}

func TestTokenFileIsReadDespiteBOMQuotesOrUTF16(t *testing.T) {
	for _, text := range []string{"\ufeffa.b\r\n", "\xff\xfea\x00.\x00b\x00\r\x00\n\x00", "Bearer a.b\n", `"a.b"`} {
		got, err := shell.ReadToken(savedAs(t, text), "")
		require.NoError(t, err)
		require.Equal(t, "a.b", string(got))
	}
}

func TestFlagsAcceptDurationsInDaysAndTildePaths(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	s := invoke(t, nil, nil, "pki", "init", "--dir=~/pki", "--timeout", "1d")
	require.Zero(t, s.code, s.err.String())
	require.FileExists(t, filepath.Join(home, "pki", "ca.crt"))
}

func TestYAMLOutputKeepsAnyText(t *testing.T) {
	want := map[string][]string{"argv": {"a\x7fb", "\u0085", "\u009b", "\ufeff\uffff", "\u2028", "\x00\x1b", " a\n\tb \n", "no", "1e3", "😀", "\n x"}}
	var out bytes.Buffer
	require.NoError(t, render.YAML(&out, want))
	var got map[string][]string
	require.NoError(t, yaml.Unmarshal(out.Bytes(), &got), out.String())
	require.Equal(t, want, got)
}

func TestAnArchiveInPlaceOfATextFileIsRefusedUnread(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	archive := savedAs(t, "")
	require.NoError(t, os.Truncate(archive, 3<<30))
	require.NoError(t, os.Symlink(archive, "fleet.yaml"))
	require.NoError(t, os.Mkdir("hosts", 0o700))
	daemon := httptest.NewServer(http.NotFoundHandler())
	defer daemon.Close()
	server := "--endpoint=" + daemon.URL
	for _, file := range []string{archive, "/dev/zero"} {
		for _, args := range [][]string{
			{"config", "check", file},
			{"run", "submit", file, server},
			{"env", "set", file, server},
			{"env", "list", "--ca", file, server},
			{"env", "list", "--cert", file, "--cert-key", file, server},
			{"env", "list", "--token-file", file, server},
			{"fleet", "restore", file, "--dir", filepath.Join(dir, "restored")},
			{"fleet", "apply", "--dir", dir},
			{"recipe", "postgres", "db/dev", "--app", "shop/dev", "--external", "--authority", file, "--backups", "/b"},
		} {
			s := invoke(t, nil, nil, args...)
			assert.NotZero(t, s.code, args)
			assert.Contains(t, strings.Join(strings.Fields(s.err.String()), " "), "at most 1 MiB (FY-INPUT-001)", args)
		}
	}
}
