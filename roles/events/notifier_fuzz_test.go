// This file fuzzes the parsing of PostgreSQL NOTIFY payloads, because anyone with write access to the database can send arbitrary ones.

package events

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/corpus"
)

// For any NOTIFY payload, only the topics named in it may be woken, each at most once. Only a payload
// that this process sent may count as proof that the LISTEN connection works.
func FuzzNotification(f *testing.F) {
	const self = "01M8M7W1DW74Q8ZFNF70DAVE21"
	for name, s := range map[string]string{
		"of another": payload("01M8M7W1DW74Q8ZFNF70DAVE22", []string{Orders, Work}), "own": payload(self, []string{probe}), "all": payload("b", Topics()), "a probe of another": payload("b", []string{probe}),
		"no topic": payload("b", nil), "no sender": payload("", []string{Orders}), "nothing": "", "a name alone": self, "spaces": "  " + Orders, "commas": "b ,,,", "one topic again and again": "b " + strings.Repeat(Logs+",", 100),
		"NUL": "b orders\x00", "not UTF-8": "b \xff," + Orders, "another case": "b ORDERS",
	} {
		corpus.Add(f, name, s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		b := NewBus()
		woken := map[string]int{}
		for _, topic := range Topics() {
			b.Subscribe(topic, func() { woken[topic]++ })
		}
		n := NewNotifier(b, nil, self, nil)
		n.receive(s)
		own := strings.HasPrefix(s, self+" ")
		require.Equal(t, own, n.heard.Load() > 0)
		if own {
			require.Empty(t, woken, "this process woke its own before it sent")
		}
		for topic, times := range woken {
			require.Equal(t, 1, times, topic)
			require.True(t, topic == Happens || strings.Contains(s, topic), "%q was woken", topic)
		}
		require.Empty(t, b.take(), "what was heard is not sent on")
		if from, topics, ok := parse(s); ok && !slices.Contains(topics, "") {
			require.Equal(t, s, payload(from, topics))
		}
	})
}
