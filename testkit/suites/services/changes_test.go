//go:build e2e

// This file finds a mistake in the WAL of a real PostgreSQL, and restores the moment before it.

package services

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

func TestMistakeIsListedFirstAndItsRowsComeBack(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		m.deployWith("1", "backup: postgres")
		require.Regexp(t, `stores\s+no\s+WAL`, m.fails("forgeyard env changes "+production))
		m.sql("postgres", `CREATE TABLE customers AS SELECT generate_series(1, 50) id;
			ALTER TABLE customers ADD PRIMARY KEY (id); CREATE TABLE sessions (id int); CREATE TABLE notes (body text);
			CREATE TABLE drafts (); CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers ON DELETE CASCADE);
			INSERT INTO orders SELECT n, n % 50 + 1 FROM generate_series(1, 500) n`)
		m.snapshot("--init")
		m.awaitLog()
		expire := strings.Repeat("INSERT INTO sessions SELECT generate_series(1, 100); DELETE FROM sessions;", 20)
		m.sql("postgres", expire+"INSERT INTO orders VALUES (501, 7); DELETE FROM customers WHERE id = 7;"+expire+
			"INSERT INTO orders VALUES (502, 8); BEGIN; DELETE FROM orders; ROLLBACK")

		var list model.ChangeList
		require.NoError(t, json.Unmarshal([]byte(m.run("env", "changes", production, "-o", "json")), &list))
		require.Len(t, list.Commits, 1)
		said := m.run("env", "changes", production, "--since", "10m ago")
		t.Log(said)
		require.Contains(t, said, "deleted customers 1, orders 11")
		require.Contains(t, said, "40 similar commits deleted sessions 4000")

		m.sql("postgres", "TRUNCATE notes; DROP TABLE drafts")
		require.Regexp(t, "dropped drafts\n.*truncated notes\n.*deleted customers", m.run("env", "changes", production))
		require.NotContains(t, m.run("env", "changes", production, "--table", "notes"), "drafts")
		require.Contains(t, m.fails("forgeyard env changes "+production+" --table note"), `"note"`)
		require.Contains(t, m.fails("forgeyard env restore "+production+" --before 0/10 --yes"), "0/10")

		m.setStaging()
		names := strings.NewReplacer("db/", "shop/", "0/4A062E8", list.Commits[0].ID)
		m.sql("postgres", "INSERT INTO customers VALUES (7)")
		t.Log(m.sh(names.Replace(section(t, "bad-day.md", "Deleted data"))))
		require.Equal(t, "502", m.sql("postgres", "SELECT count(*) FROM orders"))
	}, runtimes.Podman)
}
