// This file tests that a move changes neither the times that the database stores, nor how it reads dates and words.

package replicate

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMoveKeepsTimeZoneDateStyleAndTextSearch(t *testing.T) {
	w := newWorld(t, startServers(t))
	w.onOld("CREATE TEXT SEARCH CONFIGURATION public.own (COPY = english)")
	w.onOld("ALTER ROLE postgres SET default_text_search_config = 'public.own'")
	for _, setting := range []string{
		"timezone = 'Asia/Kolkata'", "datestyle = 'SQL, DMY'", "intervalstyle = iso_8601",
	} {
		w.onNew("postgres", "ALTER ROLE ALL SET "+setting)
	}
	const meaning = `SELECT concat_ws(' ', to_timestamp(0)::timestamp, '01/02/2003'::date, '1 day'::interval,
		to_tsvector('orders'), current_setting('default_text_search_config'))`
	before := w.onOld(meaning)

	plan, err := w.command(false).Decide(t.Context())
	require.NoError(t, err)
	require.Contains(t, strings.Join(plan.Lines(), "\n"), "Asia/Kolkata")
	w.finish(w.command(false))
	require.Equal(t, before, query(t, strings.Replace(w.running[shop][urlSecret], "&pool=5", "", 1), meaning))
}
