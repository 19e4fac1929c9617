// Untrusted texts stay text in a chat.

package notify

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

func TestTitlesStayText(t *testing.T) {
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
