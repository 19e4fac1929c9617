// This file tests the escaping of untrusted text in chat messages.

package notify

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

func TestMarkupInTitlesIsEscaped(t *testing.T) {
	const title = "<!channel> <@U1> @everyone @here `*bold*`\n# head <https://evil.example|click> [x](http://evil.example) www.evil.example &lt;!here&gt; \u202e\\"
	text := chatText(model.Notification{
		Kind: model.BranchBroken, Repository: "acme/shop", Ref: "refs/heads/" + title, Commit: "0123456789", Title: title, Author: title,
		Cause: strings.Repeat(title, 100), Link: "https://ci.test/console/builds/1",
	})
	lines := strings.Split(text, "\n")
	require.Len(t, lines, 4)
	require.Equal(t, "https://ci.test/console/builds/1", lines[3])
	own := ""
	for i, part := range strings.Split(strings.Join(lines[:3], "\n"), "`") {
		if i%2 == 0 {
			own += part
			continue
		}
		for _, active := range []string{"<", ">", "@e", "@h", "@U", "://", "evil.example", "&lt", "\u202e", `\`} {
			require.NotContains(t, part, active)
		}
	}
	require.Equal(t, "🔴   is broken\nCommit 0123456 by : \nCause: ", own, "nothing of the title is outside a code span")
	require.Contains(t, strings.ReplaceAll(text, wordJoiner, ""), "@everyone @here '*bold*'", "people still read it")
	require.Less(t, utf8.RuneCountInString(text), 2000)
}

func TestTitleOfAVersionStaysTextAndKeepsItsHash(t *testing.T) {
	const hash = "8eb9803d5343"
	text := func(title string) string {
		version := titledVersion(title, hash)
		return chatText(model.Notification{Kind: model.ServiceFailing, Subject: "a/b", Version: version})
	}
	require.Equal(t, "🔴 `"+hash+"` is failing in the environment `a/b`", text(""))
	require.Equal(t, "🔴 `'‹!here› *b* ("+hash+")` is failing in the environment `a/b`", text("`<!here>\n*b*"))
	require.Contains(t, text(strings.Repeat("long ", 100)), "… ("+hash+")`")
}

func TestCauseNamesOtherVersionsOutsideItsCommands(t *testing.T) {
	const old, live = "0123456789ab", "8eb9803d5343"
	n := withTitles(model.Notification{
		Version: live, Cause: "web1 serves " + old + ": " + live + " fails; run: forgeyard env deploy a/b " + old,
	}, map[string]string{old: "shop:1.0", live: "shop:1.1"})
	require.Equal(t, "shop:1.1 ("+live+")", n.Version)
	require.Equal(t, "web1 serves shop:1.0 ("+old+"): "+live+" fails; run: forgeyard env deploy a/b "+old, n.Cause)
}

func TestEscapingACommandForChatDoesNotChangeItsShellArguments(t *testing.T) {
	arguments := func(command string) string {
		out, err := exec.Command("sh", "-fc", `printf '[%s]' `+command).Output()
		require.NoError(t, err)
		return string(out)
	}
	for _, command := range []string{
		"forgeyard token create shop-ci --permission 'env.read:shop,release.create:shop'",
		"forgeyard token create www.evil.example --permission 'run.read:@everyone/*'",
		"forgeyard env tasks shop/live --log @here",
		"forgeyard build why http://evil.example/x",
		"forgeyard fleet remove 10.0.0.13 --lost",
	} {
		text := chatText(model.Notification{Kind: model.FleetWarning, Cause: "it is old (run: " + command + ")", Fix: "if so: " + command + ", then wait"})
		spans := regexp.MustCompile("`(forgeyard [^`]*)`").FindAllStringSubmatch(text, -1)
		require.Len(t, spans, 2, text)
		for _, span := range spans {
			require.Equal(t, arguments(command), arguments(span[1]))
		}
		require.NotRegexp(t, `@\w|://|evil\.example|env\.'`, text)
	}
}

func TestCommandsInMessagesAreNeverTruncatedOrReadAsMarkup(t *testing.T) {
	require.Equal(t, "`run:` …", inertAdvice("run: forgeyard release prune shop --keep 100", 45))
	require.Equal(t, "`forgeyard x '‹!here›`", inertAdvice("forgeyard x `<!here>", 100))
	require.Less(t, len(inertAdvice(strings.Repeat("run: forgeyard a.b; ", 1000), maxCause)), 2*maxCause)
}

func TestHeadlineReflectsWhetherHostsAreDownOrBack(t *testing.T) {
	require.Equal(t, "🔴 The environment `a/b` is DOWN", headline(model.Notification{Kind: model.HostLost, Subject: "a/b", Down: true}))
	require.Contains(t, headline(model.Notification{Kind: model.HostMended}), "all its hosts")
	require.NotContains(t, headline(model.Notification{Kind: model.HostMended, Cause: "still absent, or removed: web1"}), "all its hosts")
}

func TestGoodNewsIsNotGreenWhileAnotherAlarmIsOpen(t *testing.T) {
	for _, kind := range []model.News{model.EnvironmentMended, model.ServiceMended, model.HostMended, model.MaintenanceEnded} {
		require.True(t, soundsWell(kind))
		require.Regexp(t, "^🟢", chatText(model.Notification{Kind: kind, Subject: "a/b"}))
		text := chatText(model.Notification{Kind: kind, Subject: "a/b", AlarmOpen: true})
		require.Regexp(t, "^🟡.*`a/b`", text)
		require.NotRegexp(t, "🟢|fixed|recovered", text)
	}
}
