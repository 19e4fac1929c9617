// This file tests which lines of a process's output are selected to explain its failure.

package output

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTailKeepsTheErrorAboveALongTrace(t *testing.T) {
	var harmless strings.Builder
	for i := range 30 {
		fmt.Fprintf(&harmless, "error: plugin %d is missing\n", i)
	}
	for name, c := range map[string]struct{ head, frame string }{
		"Ruby":                  {"app.rb:1:in `connect': the cause (PG::ConnectionBad)", "\tfrom errors.rb:%d:in `raise_error'"},
		"Rake":                  {"rake aborted!\n\nthe cause", "/gems/errors.rb:%d:in 'Error::Base#call'"},
		"Java":                  {"Caused by: java.io.IOException: the cause", "\tat Error.main(Error.java:%d)"},
		"colours":               {"\x1b[31mERROR\x1b[0m the cause", "migrating error_log %d"},
		"after harmless errors": {harmless.String() + "panic: the cause", "main.f(%d)"},
	} {
		for frames := range 50 {
			var tail Tail
			for line := range strings.SplitSeq(c.head, "\n") {
				tail.add([]byte(line))
			}
			for i := range frames {
				tail.add(fmt.Appendf(nil, c.frame, i))
			}
			tail.add([]byte("the end"))
			lines := append(tail.Lines(), "advice", "advice")
			stored := strings.Join(lines[max(0, len(lines)-tailLines):], "\n")
			require.Equal(t, 1, strings.Count(stored, "the cause"), "%s:\n%s", name, stored)
			require.Contains(t, stored, "the end")
		}
	}
}
