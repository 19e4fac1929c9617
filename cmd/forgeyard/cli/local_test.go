// This file tests the command tree, and the commands that need no daemon: pki, config, explain and version.

package cli

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/codes"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/clustercmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/host"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// authority creates a certificate authority and returns its directory.
func authority(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "pki")
	_, err := pki.NewAuthority(dir, pki.AuthorityOptions{})
	require.NoError(t, err)
	return dir
}

func TestPKICommandsIssueCertificates(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "pki")
	s := invoke(t, nil, nil, "pki", "init", "--dir", dir, "-o", "json")
	require.Zero(t, s.code, s.err.String())
	var ca Issued
	require.NoError(t, json.Unmarshal(s.out.Bytes(), &ca))

	for _, kind := range []string{"node", "agent", "admin"} {
		s = invoke(t, nil, nil, "pki", "issue", kind, kind+"-1", "--dir", dir, "-o", "json")
		require.Zero(t, s.code, s.err.String())
		var got Issued
		require.NoError(t, json.Unmarshal(s.out.Bytes(), &got))
		id, err := pki.Load(got.Cert, got.Key, got.CA)
		require.NoError(t, err)
		require.Equal(t, got.Subject, id.Subject().String())
		require.Equal(t, ca.Cluster, id.Subject().Cluster)
		require.Equal(t, pki.Kind(kind), id.Subject().Kind)
		if kind == "node" {
			node, err := fsm.ParseNodeID(got.ID)
			require.NoError(t, err)
			read, err := clustercmd.NodeID(got.Cert)
			require.NoError(t, err)
			require.Equal(t, node, read)
		} else {
			require.Equal(t, kind+"-1", got.ID)
			s = invoke(t, nil, nil, "cluster", "add", got.Cert)
			require.Equal(t, shell.ExitUsage, s.code)
			require.Contains(t, s.err.String(), "not of a node")
		}
	}
	s = invoke(t, nil, nil, "pki", "issue", "node", "node-1", "--dir", dir)
	require.Equal(t, shell.ExitFailed, s.code, "nothing is replaced")
	require.Contains(t, s.err.String(), "FY-CERT-010")
	s = invoke(t, nil, nil, "pki", "init", "--dir", dir)
	require.Equal(t, shell.ExitFailed, s.code)

	other := authority(t)
	s = invoke(t, nil, nil, "pki", "issue", "agent", "a", "--dir", other, "--out", filepath.Join(dir, "node-1"))
	require.Equal(t, shell.ExitRefused, s.code, "two authorities do not share a directory")
	s = invoke(t, nil, nil, "pki", "issue", "agent", "a", "--dir", t.TempDir())
	require.Equal(t, shell.ExitFailed, s.code)
}

func TestConfigCommandsShowSettingsAndLocateErrors(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "forgeyard.ron")
	example := invoke(t, nil, nil, "config", "example")
	require.Zero(t, example.code)
	require.NoError(t, os.WriteFile(path, example.out.Bytes(), 0o600))
	s := invoke(t, nil, nil, "config", "check", "--syntax-only", path)
	require.Zero(t, s.code, s.err.String())
	require.Equal(t, "ok: "+path+"\n", s.out.String())

	s = invoke(t, nil, func(s *screen) { s.Environ = []string{"FORGEYARD_HTTP_LISTEN=127.0.0.1:9"} }, "config", "show", "--config", path, "-o", "json")
	require.Zero(t, s.code, s.err.String())
	var shown ConfigShow
	require.NoError(t, json.Unmarshal(s.out.Bytes(), &shown))
	origins := map[string]string{}
	for _, x := range shown.Settings {
		origins[x.Path] = x.Value + " " + x.Origin
	}
	require.Equal(t, `"127.0.0.1:9" FORGEYARD_HTTP_LISTEN`, origins["http.listen"])
	require.Contains(t, origins["cluster.node_id"], `"node-a" `+path+":")

	require.NoError(t, os.WriteFile(path, []byte("(\n  cluster: (\n\t node_ids: \"a\",\n  ),\n)"), 0o600))
	s = invoke(t, nil, nil, "config", "check", path)
	require.Equal(t, shell.ExitUsage, s.code)
	require.Equal(t, "error: "+path+":3:3: unknown field `node_ids` in cluster; did you mean `node_id`?\n  3 | \t node_ids: \"a\",\n    | \t ^^^^^^^^\n  why: forgeyard explain FY-CONFIG-002\n", s.err.String())
	s = invoke(t, nil, nil, "config", "check", filepath.Join(dir, "none"))
	require.Equal(t, shell.ExitUsage, s.code)
	require.Contains(t, s.err.String(), "FY-CONFIG-001")
}

func TestExplainDescribesAnErrorCode(t *testing.T) {
	s := invoke(t, nil, nil, "explain", "fy-quorum-001")
	require.Zero(t, s.code)
	require.True(t, strings.HasPrefix(s.out.String(), "FY-QUORUM-001  no majority of the voters can be reached\n\nWhat: "), s.out.String())
	s = invoke(t, nil, nil, "explain", "FY-QUORUM-01")
	require.Equal(t, shell.ExitUsage, s.code)
	require.Contains(t, s.err.String(), "did you mean FY-QUORUM-001?")
	s = invoke(t, nil, nil, "explain", "FY-NOPE-001")
	require.Equal(t, "error: unknown code \"FY-NOPE-001\"\n  now: list them with: forgeyard explain --list\n", s.err.String(), "no guess at another family")
	s = invoke(t, nil, nil, "explain", "nonsense")
	require.Contains(t, s.err.String(), "forgeyard explain --list")
	all, err := codes.All()
	require.NoError(t, err)
	s = invoke(t, nil, nil, "explain", "--list", "-o", "name")
	require.Equal(t, len(all), strings.Count(s.out.String(), "code/"))
}

func TestVersionCommandPrintsTheVersion(t *testing.T) {
	s := &screen{}
	s.IO = shell.IO{Out: &s.out, Err: &s.err, In: strings.NewReader("")}
	require.Zero(t, Run(t.Context(), s.IO, Deps{Version: "1.2.3"}, []string{"version"}))
	require.True(t, strings.HasPrefix(s.out.String(), "forgeyard 1.2.3 ("), s.out.String())
}

func TestClusterAddPrintsTheNextStep(t *testing.T) {
	node := fsm.NodeID{1, 15: 4}
	f := fleet{"POST /v1/cluster/add": model.Added{APIVersion: shell.APIVersion, Kind: "JoinToken", Node: node, Name: "node-d", Token: "fyj_secret", TTLSeconds: 900}}
	url := f.serve(t)
	s := invoke(t, []string{url}, nil, "cluster", "add", node.String(), "--name", "node-d")
	require.Zero(t, s.code, s.err.String())
	require.Equal(t, "fyj_secret\nthis token is shown once; it lets node "+node.String()+" join within 15m00s\n"+
		"next, on that node, with the token in a file: forgeyard daemon --join-token-file TOKEN-FILE\nthen: forgeyard cluster promote "+node.String()+"\n", s.out.String())

	file := filepath.Join(t.TempDir(), "token")
	s = invoke(t, []string{url}, nil, "cluster", "add", node.String(), "--token-file", file, "-o", "json")
	require.Zero(t, s.code, s.err.String())
	require.NotContains(t, s.out.String(), "fyj_secret", "it is shown in one place only")
	b, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, "fyj_secret\n", string(b))
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
}

func TestPromoteAsksForConfirmationBeforeMakingASecondVoter(t *testing.T) {
	single := healthy()
	single.Quorum.VotersTotal, single.Members = 1, single.Members[:1]
	f := fleet{"GET /v1/cluster/status": single, "POST /v1/cluster/promote": model.Promoted{APIVersion: shell.APIVersion, Kind: "Promotion", Name: "node-b", Voters: 2}}
	url := f.serve(t)
	s := invoke(t, []string{url}, nil, "cluster", "promote", "node-b")
	require.Equal(t, shell.ExitRefused, s.code, "nobody is there to ask")
	require.Contains(t, s.err.String(), "add --yes when that is intended")
	answer := func(text string) func(*screen) {
		return func(s *screen) { s.InTTY, s.OutTTY, s.In = true, true, strings.NewReader(text) }
	}
	for text, want := range map[string]int{"n\n": shell.ExitRefused, "\n": shell.ExitRefused, "": shell.ExitRefused, "y\n": shell.ExitOK, "YES\n": shell.ExitOK} {
		s = invoke(t, []string{url}, answer(text), "cluster", "promote", "node-b", "--no-color")
		require.Equal(t, want, s.code, "%q", text)
	}
	s = invoke(t, []string{url}, answer("y\n"), "cluster", "promote", "node-b", "--no-input")
	require.Equal(t, shell.ExitRefused, s.code)
	s = invoke(t, []string{url}, nil, "cluster", "promote", "node-b", "--yes")
	require.Zero(t, s.code)
	require.Equal(t, "promoted node-b\n        VOTERS  QUORUM  CAN LOSE\nbefore  1       1       0\nafter   2       2       0\n", s.out.String())
	s = invoke(t, []string{url}, nil, "cluster", "promote", "node-a")
	require.Zero(t, s.code, "a voter changes nothing, so nothing is asked")
}

// stubs returns placeholders for the commands that main adds.
func stubs() Deps {
	stub := func(use string) *cobra.Command {
		return &cobra.Command{Use: use, Short: use, RunE: func(*cobra.Command, []string) error { return nil }}
	}
	return Deps{Daemon: stub("daemon"), Agent: stub("agent"), Dev: stub("dev"), Demo: stub("demo"), HostKeep: host.KeepCommand(), HostRun: host.RunCommand(""),
		HostUser: host.UserCommand(), HostAddress: host.AddressCommand()}
}

// Every command that is suggested in a help text, a hint, a message or the error catalogue must exist.
func TestHelpAndErrorTextsMentionOnlyExistingCommands(t *testing.T) {
	root := New(stubs())
	var texts []string
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		texts = append(texts, c.Long, c.Short, c.Example)
		require.NotEmpty(t, c.Short, c.CommandPath())
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(root)
	all, err := codes.All()
	require.NoError(t, err)
	for _, e := range all {
		texts = append(texts, e.Text)
	}
	literal := regexp.MustCompile("\"(?:[^\"\\\\]|\\\\.)*\"")
	require.NoError(t, filepath.WalkDir("../../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		b, err := os.ReadFile(path)
		texts = append(texts, literal.FindAllString(string(b), -1)...)
		return err
	}))
	// The pattern matches a command's words, followed by its arguments and flags.
	mention := regexp.MustCompile(`forgeyard ((?:[a-z][a-z-]* ?)+)((?:(?:--[a-z0-9-]+|[A-Z%][A-Za-z_-]*) ?)*)`)
	page := regexp.MustCompile(`docs/[a-z-]+\.md`)
	found := 0
	for _, text := range texts {
		for _, name := range page.FindAllString(text, -1) {
			assert.FileExists(t, filepath.Join("../../..", name), text)
		}
		for _, m := range mention.FindAllStringSubmatch(text, -1) {
			words := strings.Fields(m[1])
			if first, _, err := root.Find(words[:1]); err != nil || first == root {
				if words[0] == "process" || words[0] == "quic" || text == `"forgeyard migrate "` {
					continue // This is not a command, but prose about the program, or the name of a key or of a database session.
				}
				t.Errorf("%q names no command: %s", words[0], text)
				continue
			}
			found++
			c, rest, err := root.Find(words)
			require.NoError(t, err)
			if c.HasSubCommands() && len(rest) > 0 {
				t.Errorf("%q has no command %q: %s", c.CommandPath(), rest[0], text)
			}
			for _, word := range strings.Fields(m[2]) {
				// Skip the flags of the commands that run daemons and agents, which are only stubs in this test.
				if flag, ok := strings.CutPrefix(word, "--"); ok && c.GroupID != "Processes:" && flag != "help" && c.Flag(flag) == nil {
					t.Errorf("%q has no flag %s: %s", c.CommandPath(), word, text)
				}
			}
		}
	}
	require.Greater(t, found, 50)
}

func TestHelpListsOnlyAvailableCommands(t *testing.T) {
	s := invoke(t, nil, nil, "--help")
	require.Zero(t, s.code)
	require.NotContains(t, s.out.String(), "Processes:", "no heading without commands")
	s = &screen{}
	s.IO = shell.IO{Out: &s.out, Err: &s.err, In: strings.NewReader("")}
	require.Zero(t, Run(t.Context(), s.IO, stubs(), nil))
	for _, name := range []string{"daemon", "agent", "dev", "demo", "cluster", "run", "actors", "pki", "config", "explain", "version", "completion"} {
		require.Regexp(t, `(?m)^  `+name+` `, s.out.String())
	}
	s = invoke(t, nil, nil, "completion", "bash")
	require.Zero(t, s.code)
	require.Contains(t, s.out.String(), "forgeyard")
}

func TestHelpBeginsWithTheUsualCommands(t *testing.T) {
	beginning, _, _ := strings.Cut(invoke(t, nil, nil, "--help").out.String(), "Usage:")
	require.Less(t, strings.Count(beginning, "\n"), 24, "they fit on the first screen")
	rows := regexp.MustCompile(`(?m)^  (\w+(?: \w+)*)  +(.*)`).FindAllStringSubmatch(beginning, -1)
	require.Len(t, rows, 12)
	for _, row := range rows {
		c, _, err := New(Deps{}).Find(strings.Fields(row[1]))
		require.NoError(t, err)
		require.Equal(t, "forgeyard "+row[1], c.CommandPath())
		require.Equal(t, c.Short, row[2])
	}
	require.Regexp(t, `(?s)env status .* env logs `, beginning)
}

// All help fits the terminal, including that of commands from other packages.
func TestHelpFitsTheTerminal(t *testing.T) {
	const columns = 80
	deps := func() Deps {
		d := stubs()
		d.Agent.Long = strings.Repeat("Runs an agent until SIGINT or SIGTERM, and then for a while. ", 4)
		for _, s := range config.Settings() {
			d.Daemon.Flags().String(s.Flag, "", s.Doc)
		}
		d.Agent.Flags().String("keys", "", strings.Repeat("files, or directories of them, ", 6))
		return d
	}
	var paths [][]string
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		paths = append(paths, strings.Fields(c.CommandPath())[1:])
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(New(deps()))
	require.Greater(t, len(paths), 30)
	for _, path := range paths {
		s := &screen{}
		s.IO = shell.IO{Out: &s.out, Err: &s.err, In: strings.NewReader(""), OutTTY: true, Width: columns}
		require.Zero(t, Run(t.Context(), s.IO, deps(), append(path, "--help")))
		require.NotRegexp(t, `true\|false\]|\(default\s+(\[\]|0s?|false|"")\)`, s.out.String(), path)
		for line := range strings.Lines(s.out.String()) {
			require.LessOrEqual(t, utf8.RuneCountInString(strings.TrimRight(line, "\n")), columns, "%v: %s", path, line)
		}
	}
}

func TestFoldWrapsTextAtWords(t *testing.T) {
	require.Equal(t, "", fold("", 10))
	require.Equal(t, "one two\nthree", fold("one\ntwo three", 9))
	require.Equal(t, "ünë twö\n\nthree", fold("ünë twö\n\nthree", 7), "columns, not bytes; paragraphs stay")
	require.Equal(t, "a\nlonger-than-wide\nb", fold("a longer-than-wide b", 8))
}

// Commands from other packages report usage errors in the same way as this package's.
func TestUsageErrorsAreUniformAcrossPackages(t *testing.T) {
	for name, c := range map[string]struct {
		takes cobra.PositionalArgs
		given []string
		want  string
	}{
		"too few":   {cobra.ExactArgs(1), nil, "error: forgeyard dev kill takes NODE, 0 given\n  now: usage: forgeyard dev kill NODE\n"},
		"too many":  {cobra.ExactArgs(1), []string{"a", "b"}, "error: forgeyard dev kill takes NODE, 2 given\n  now: usage: forgeyard dev kill NODE\n"},
		"at least":  {cobra.MinimumNArgs(1), nil, "error: forgeyard dev kill takes NODE, 0 given\n  now: usage: forgeyard dev kill NODE\n"},
		"a range":   {cobra.RangeArgs(1, 2), nil, "error: forgeyard dev kill takes NODE, 0 given\n  now: usage: forgeyard dev kill NODE\n"},
		"none":      {cobra.NoArgs, []string{"x"}, "error: forgeyard dev kill takes no arguments, 1 given\n  now: leave them out; its flags: forgeyard dev kill --help\n"},
		"its right": {cobra.ExactArgs(1), []string{"a"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			deps := stubs()
			deps.Dev.AddCommand(&cobra.Command{Use: "kill NODE", Short: "s", Args: c.takes, RunE: func(*cobra.Command, []string) error { return nil }})
			s := &screen{}
			s.IO = shell.IO{Out: &s.out, Err: &s.err, In: strings.NewReader("")}
			code := Run(t.Context(), s.IO, deps, append([]string{"dev", "kill"}, c.given...))
			require.Equal(t, c.want, s.err.String())
			require.Equal(t, c.want != "", code == shell.ExitUsage)
		})
	}
}
