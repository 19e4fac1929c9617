// This file tests the advice that is added to the YAML library's errors.

package yamlsyntax

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

func TestExplainSaysWhichValuesNeedQuotes(t *testing.T) {
	const inBrackets = "inside [ ] and { }, quote a value"
	for _, c := range []struct{ text, advice, corrected string }{
		{"health: {http: /up?full=1}", inBrackets, "health: {http: '/up?full=1'}"},
		{"run: [gunicorn, --bind, :8000, app:app]", inBrackets, "run: [gunicorn, --bind, ':8000', app:app]"},
		{"run: [node, --port, ${PORT}]", inBrackets, "run: [node, --port, '${PORT}']"},
		{`run: "grep \d"`, "use single quotes", `run: 'grep \d'`},
		{"{\n\t\"run\": \"grep \\d\"\n}", "double it", "{\n\t\"run\": \"grep \\\\d\"\n}"},
	} {
		err := yaml.Unmarshal([]byte(c.text), &yaml.Node{})
		require.Error(t, err, c.text)
		require.ErrorContains(t, Explain("service.yaml", []byte(c.text), err), c.advice, c.text)
		require.NoError(t, yaml.Unmarshal([]byte(c.corrected), &yaml.Node{}), c.corrected)
	}

	const unclosed = "run: [a, b"
	require.NotContains(t, Explain("service.yaml", []byte(unclosed), yaml.Unmarshal([]byte(unclosed), &yaml.Node{})).Error(), inBrackets)
}
