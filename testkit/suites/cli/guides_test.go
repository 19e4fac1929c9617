//go:build e2e

// This file runs the guides' commands verbatim against `forgeyard dev`, in a directory that contains the guides' example files.

package cli

import (
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// checkout is a script that creates what the guides assume: a repository acme/shop with a Makefile, a program and its service.yaml.
const checkout = `eval "$(bin/forgeyard dev env)"
git init -q --bare -b main "$FORGEYARD_DEV/git/acme/shop.git"
git init -q -b main shop && cd shop && ln -s ../bin bin && echo bin > .gitignore
git remote add origin "$FORGEYARD_DEV/git/acme/shop.git"
git config user.name You && git config user.email you@example.org && git config push.autoSetupRemote true
printf '#!/bin/sh\nexec python3 -m http.server -b 127.0.0.1 $PORT\n' > shop && chmod +x shop && touch up
printf 'dist:\n\tmkdir -p dist && cp shop dist/ && echo "run: ./shop" > dist/service.yaml\nlint:\ntest:\n\techo ok > junit-1.xml\n' > Makefile
echo RESTIC_PASSWORD=only-for-tests > backup.env
echo MAIL_KEY=only-for-tests > ci.env
forgeyard repo add local acme/shop
`

var (
	fenced    = regexp.MustCompile("(?ms)^```(sh|yaml)\n(.*?)^```$")
	namedFile = regexp.MustCompile(`^# (\S+\.yaml)`)
)

// reader simulates a reader who follows the guides in one shell.
type reader struct {
	t     *testing.T
	shell terminal
	dir   string
}

// run runs a line of a guide, and asserts that it succeeds. It replaces RUN and PROMOTION by the newest IDs, and answers any prompt.
func (r reader) run(t require.TestingT, line string) string {
	line = strings.NewReplacer(
		" RUN", ` "$(forgeyard run list -o name | head -1)"`,
		" PROMOTION", ` "$(forgeyard release history app/stable -o name | head -1)"`,
		"forgeyard secret set", "echo value | forgeyard secret set",
	).Replace(line)
	out := r.shell.enter(t, line+"\necho \"status $?\"\n")
	require.True(t, strings.HasSuffix(out, "status 0\n"), "%s\n%s", line, out)
	return out
}

// follow works through PAGE or PAGE#HEADING of the manual: it writes the files that the page shows, and runs its commands. The
// map "instead" overrides commands. Each key is the prefix of a command line, and its value is the replacement.
func (r reader) follow(page string, instead map[string]string) {
	page, heading, inPart := strings.Cut(page, "#")
	content, err := os.ReadFile("../../../docs/" + page + ".md")
	require.NoError(r.t, err)
	text := string(content)
	if inPart {
		_, text, inPart = strings.Cut(text, "## "+heading+"\n")
		require.True(r.t, inPart, heading)
		text, _, _ = strings.Cut(text, "\n## ")
	}
	for _, block := range fenced.FindAllStringSubmatch(text, -1) {
		if name := namedFile.FindStringSubmatch(block[2]); block[1] == "yaml" && name != nil {
			require.NoError(r.t, os.WriteFile(filepath.Join(r.dir, name[1]), []byte(block[2]), 0o644))
		}
		for line := range strings.Lines(block[2]) {
			if block[1] != "sh" {
				break
			}
			for start, other := range instead {
				if strings.HasPrefix(line, start) {
					line = strings.ReplaceAll(other, "LINE", strings.TrimSpace(line))
					break // Stop at the first match, or the replaced line could be replaced again.
				}
			}
			r.run(r.t, strings.TrimSpace(line))
		}
	}
}

// receiveNotifications configures the example receivers of notifications.md, and points them at a local
// server. It affects only daemons that start afterwards. The result lists the URL paths that were requested.
func receiveNotifications(t *testing.T, dir string) func() []string {
	var mu sync.Mutex
	var paths []string
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		paths = append(paths, r.URL.Path)
	}))
	t.Cleanup(server.Close)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "slack.url"), []byte(server.URL+"/slack\n"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "pager.secret"), []byte(rand.Text()+"\n"), 0o600))
	page, err := os.ReadFile("../../../docs/notifications.md")
	require.NoError(t, err)
	receivers := regexp.MustCompile(`(?s)receivers: (\[.*?\n\])`).FindSubmatch(page)
	require.NotNil(t, receivers)
	local := strings.NewReplacer("/etc/forgeyard", dir, "https://pager.example.org", server.URL).Replace(string(receivers[1]))
	require.NotContains(t, local, "https://", "every receiver must be the local server")
	t.Setenv("FORGEYARD_NOTIFY_RECEIVERS", local)
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(paths)
	}
}

func TestCommandsOfTheGuidesWork(t *testing.T) {
	exe, temp := product(t), scratch(t)
	received := receiveNotifications(t, temp)
	startDev(t, exe, temp, filepath.Join(temp, "out"))
	require.NoError(t, os.Symlink(filepath.Dir(exe), filepath.Join(temp, "bin")))
	r := reader{t, openTerminal(t, temp, environment("TMPDIR="+temp, "GIT_CONFIG_GLOBAL="+os.DevNull, "no_proxy=*")), filepath.Join(temp, "shop")}
	r.run(t, checkout+"true")
	await := func(line string) {
		require.EventuallyWithT(t, func(c *assert.CollectT) { r.run(c, line) }, commandBound, 300*time.Millisecond)
	}

	r.follow("services", map[string]string{
		"forgeyard ship": "LINE --file up",
		"forgeyard env rollback": "forgeyard release create shop next --file shop --file service.yaml --file up && " +
			"forgeyard env deploy shop/production next --wait && LINE",
	})
	require.Contains(t, r.run(t, "curl -s http://127.0.0.11:8080"), "service.yaml")

	// Without --foreground, timeout(1) signals both the command and its process group. The CLI would take that for a second Ctrl-C, and die.
	r.follow("logs", map[string]string{"forgeyard env logs -f": "timeout --foreground --preserve-status -s INT 3 LINE"})
	require.Contains(t, r.run(t, "forgeyard env logs shop/production --since 2h --grep 'GET /'"), "host-1 | ")

	r.follow("notifications", nil)
	require.Subset(t, received(), []string{"/slack", "/forgeyard"})

	// `forgeyard dev` issues certificates only for .localhost names, and the first certificate takes a moment.
	r.follow("domains", map[string]string{
		"forgeyard env set": "sed -i s/example.org/localhost/g production.yaml && LINE",
		"curl":              "LINE --fail --silent --retry 30 --retry-all-errors --retry-delay 1 | grep service.yaml",
		"forgeyard domain set": "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=example.org " +
			"-addext 'subjectAltName=DNS:*.example.org' -out fullchain.pem -keyout privkey.pem && LINE && rm *.pem",
	})
	// The next guides have no domains, which a route needs.
	r.run(t, "sed -i 's/^routes:.*/routes: none/' production.yaml && forgeyard env set production.yaml")

	// No second user exists to approve, so follow the build only until it asks for approval.
	r.run(t, "forgeyard host label host-3 env=staging")
	r.follow("staging", map[string]string{
		"forgeyard env set production.yaml": "sed s/staging/production/ staging.yaml > production.yaml && LINE",
		"git push":                          "git add . && git commit -qm 'Sell apples' && LINE",
		"forgeyard build show":              "forgeyard build show acme/shop#1 --wait",
		// Skip these commands, which need containers. testkit/suites/services tests them.
		"forgeyard recipe staging": "true", "staging/refill.sh": "true",
	})
	await("forgeyard env status shop/staging | grep '^live'")
	await("forgeyard build show acme/shop#1 | grep -i 'waits\\|approv'")

	// The test's service has no tasks, and no database.
	r.follow("troubleshooting", map[string]string{
		"forgeyard env tasks":                "forgeyard env tasks shop/production",
		"forgeyard env backup db/production": "forgeyard env backup shop/production 2>&1 | grep 'has no backup'",
		"forgeyard env status db/production": "forgeyard env status shop/production",
	})
	r.follow("secrets", map[string]string{
		"forgeyard fleet": "true", "forgeyard agents trust": "forgeyard agents trust agent-2",
		"forgeyard secret revert": "echo mistake | bin/forgeyard secret 'set' DATABASE_URL --env shop/production && LINE",
	})
	r.follow("builds#Releases", map[string]string{
		"forgeyard release channel set app/stable --approvals": "forgeyard release create app 1.5.0 --file shop && forgeyard release promote app 1.5.0 --to stable --wait && LINE",
		"forgeyard release approve":                            "true",
	})
	r.follow("reference/run-files", map[string]string{
		"forgeyard run rerun RUN --failed": "rm -r Makefile reports; forgeyard run submit ci.yaml --source . --gitignore --follow; forgeyard run rerun RUN --failed --follow; [ $? = 1 ]",
		"forgeyard run rerun RUN --job":    "forgeyard run rerun RUN --job test --follow; [ $? = 1 ]",
		"forgeyard build rerun":            "forgeyard build rerun acme/shop#1",
	})
}
