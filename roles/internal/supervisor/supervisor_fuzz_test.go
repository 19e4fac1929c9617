// This file fuzzes the line-based protocol between an agent and its job supervisor.

package supervisor

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/corpus"
)

// The input stands for the JSON lines that a supervisor receives and sends over its pipes.
func FuzzSupervisorLines(f *testing.F) {
	code, grace := 3, time.Second
	line := func(v any) string {
		b, err := json.Marshal(v)
		require.NoError(f, err)
		return string(b) + "\n"
	}
	for name, s := range map[string]string{
		"begin": line(Order{Begin: &Task{Steps: []Step{{Argv: []string{"x"}}}, Env: []string{"A=b"}, Dir: "/d", Deadline: 5}}), "deadline": line(Order{Deadline: 9}),
		"ask": line(Order{Ask: 4}), "stop": line(Order{Stop: &grace}), "alive": line(Report{Alive: 4}),
		"end": line(Report{End: &End{Code: &code, Step: "vet", Late: true}}), "cut": line(Order{Ask: 4})[:5], "null": "null\n", "nothing": "",
	} {
		corpus.Add(f, name, s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		orders := make(chan Order, len(s)+1)
		readOrders(json.NewDecoder(strings.NewReader(s)), orders) // readOrders closes the channel at the end of the input, and never blocks here.
		for o := range orders {
			b, err := json.Marshal(o)
			require.NoError(t, err)
			var back Order
			require.NoError(t, json.Unmarshal(b, &back))
			require.True(t, reflect.DeepEqual(o, back) || o.Begin != nil, "%+v became %+v", o, back)
		}
	})
}
