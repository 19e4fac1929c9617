// This file tests the cases in which putting rows back could do harm.

package revert

import (
	"bytes"
	"cmp"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	people = `CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, n int);
		INSERT INTO t VALUES (1, 'a', 10), (2, 'b', 20);`
	family = people + `CREATE TABLE c (id int PRIMARY KEY, t int REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE);
		INSERT INTO c VALUES (7, 1), (8, 2);`
	original = "(1,a,10) (2,b,20)"
)

type trap struct {
	name, schema string
	mistakes     []string
	later        string
	// conflict is a pattern for what makes the revert change nothing. `want` is then the result with --keep-newer.
	conflict, refusal string
	query, want       string // the query defaults to the table t
	inserted          int64
}

var traps = []trap{
	{
		name: "triggers do not fire again", schema: people + `CREATE TABLE total (id int PRIMARY KEY, n int);
			INSERT INTO total VALUES (1, 2); CREATE FUNCTION recount() RETURNS trigger LANGUAGE plpgsql AS
			$$ BEGIN UPDATE total SET n = n + CASE TG_OP WHEN 'DELETE' THEN -1 ELSE 1 END; RETURN NULL; END $$;
			CREATE TRIGGER recount AFTER INSERT OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION recount()`,
		mistakes: []string{"DELETE FROM t"}, query: "(TABLE total UNION ALL SELECT id, n FROM t)",
		want: "(1,10) (1,2) (2,20)",
	},
	{
		name: "the parent has gone since", schema: family, mistakes: []string{"DELETE FROM c"},
		later: "DELETE FROM t WHERE id = 1", conflict: `c \(id\)=\(7\): no row has its key of c_t_fkey`,
		query: "c", want: "(8,2)",
	},
	{
		name: "a stranger has the parent's key", schema: family, mistakes: []string{"DELETE FROM t"},
		later: "INSERT INTO t VALUES (1, 'z', 0)", conflict: `its key is taken by \(1,z,0\)`, query: "c", want: "(8,2)",
	},
	{
		name: "a later row needs the changed key", schema: family, mistakes: []string{"UPDATE t SET id = id + 10"},
		later: "INSERT INTO c VALUES (9, 11)", conflict: "a later row needs", query: "c", want: "(7,11) (8,2) (9,11)",
	},
	{
		name: "another column has changed since", schema: people, mistakes: []string{"UPDATE t SET mail = id"},
		later: "UPDATE t SET n = n + 1; DELETE FROM t WHERE id = 2", want: "(1,a,11)",
	},
	{
		name: "a counter", schema: people, mistakes: []string{"UPDATE t SET n = 0, mail = id"},
		later: "UPDATE t SET n = n + 1 WHERE id = 1", conflict: "n was '10', became '0', and is now '1'",
		want: "(1,a,1) (2,b,20)",
	},
	{
		name: "a unique value is taken", schema: people, mistakes: []string{"DELETE FROM t"},
		later: "INSERT INTO t VALUES (3, 'a', 0)", conflict: `\(mail\)=\(a\)`, want: "(2,b,20) (3,a,0)",
	},
	{
		name: "a deferred unique value is taken", mistakes: []string{"DELETE FROM t"},
		schema: strings.Replace(people, "UNIQUE", "UNIQUE DEFERRABLE INITIALLY DEFERRED", 1),
		later:  "INSERT INTO t VALUES (3, 'a', 0)", conflict: "another row has its value", want: "(2,b,20) (3,a,0)",
	},
	{
		name: "unique values have moved along", schema: people, want: original,
		mistakes: []string{"UPDATE t SET mail = 'c' WHERE id = 2; UPDATE t SET mail = 'b' WHERE id = 1"},
	},
	{
		name: "inserted rows stay", schema: people, inserted: 2, want: original + " (3,c,1) (4,d,0)",
		mistakes: []string{`DELETE FROM t; INSERT INTO t VALUES (3, 'c', 0), (4, 'd', 0), (5, 'e', 0);
			UPDATE t SET n = 1 WHERE id = 3; DELETE FROM t WHERE id = 5`},
	},
	{
		name: "many commits", schema: people, want: original,
		mistakes: []string{"UPDATE t SET n = 0", "UPDATE t SET mail = NULL", "DELETE FROM t WHERE id = 1"},
	},
	{
		name: "a savepoint is rolled back", schema: people, later: "DELETE FROM t WHERE id = 2", want: "(1,a,10)",
		mistakes: []string{"BEGIN; DELETE FROM t WHERE id = 1; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; COMMIT"},
	},
	{
		name: "no primary key", schema: "CREATE TABLE t AS SELECT 1", mistakes: []string{"DELETE FROM t"},
		refusal: "t has no primary key",
	},
	{name: "a dropped table", schema: people, mistakes: []string{"DROP TABLE t"}, refusal: "t has been dropped"},
	{
		name: "changed columns", schema: people, mistakes: []string{"DELETE FROM t"}, later: "ALTER TABLE t DROP n",
		refusal: "columns of the table t have changed",
	},
	{
		name: "a dropped column", schema: people, mistakes: []string{"ALTER TABLE t DROP n"},
		refusal: "columns of the table t have changed",
	},
	{
		name: "a truncated table", mistakes: []string{"TRUNCATE t RESTART IDENTITY"},
		schema: "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t VALUES (DEFAULT), (DEFAULT)",
		query:  "(SELECT id FROM t UNION ALL SELECT last_value + 1 FROM t_id_seq)", want: "(1) (2) (3)",
	},
	{
		name: "a table that was rewritten since", schema: people, mistakes: []string{"UPDATE t SET n = 0"},
		later: "VACUUM FULL t", want: original,
	},
	{
		name: "generated columns, quotes and large values",
		schema: `CREATE SCHEMA "A b"; CREATE TABLE "A b"."it's ""x""" ("Id" int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
			"t.'" text, size int GENERATED ALWAYS AS (length("t.'")) STORED, j json, f float8);
			INSERT INTO "A b"."it's ""x""" ("t.'", j, f) SELECT string_agg(md5(n::text), E'\\\n'), '{ }', 0.1::float8 + 0.2
			FROM generate_series(1, 2000) n GROUP BY n % 2`,
		mistakes: []string{`DELETE FROM "A b"."it's ""x""" WHERE "Id" = 1; UPDATE "A b"."it's ""x""" SET "t.'" = ''`},
		query:    `(SELECT "Id", size, j, f FROM "A b"."it's ""x""")`,
		want:     `(1,33998,"{ }",0.30000000000000004) (2,33998,"{ }",0.30000000000000004)`,
	},
	{
		name: "rows have moved to another partition", want: "(1,1) (2,2)",
		schema: `CREATE TABLE t (id int, part int, PRIMARY KEY (id, part)) PARTITION BY LIST (part);
			CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); CREATE TABLE t2 PARTITION OF t DEFAULT;
			INSERT INTO t VALUES (1, 1), (2, 2)`,
		mistakes: []string{"UPDATE t SET part = 3"},
	},
}

func TestTraps(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(s *site) {
		for _, c := range traps {
			parent := s.t
			parent.Run(c.name, func(t *testing.T) {
				s.t = t
				s.check(c)
			})
			s.t = parent
		}
	})
}

func (s *site) check(c trap) {
	t, query := s.t, cmp.Or(c.query, "t")
	s.reset(c.schema)
	for _, statements := range c.mistakes {
		s.err(statements)
	}
	s.exec(c.later)
	commits := s.commits()
	if c.refusal != "" {
		_, err := s.prepare(commits)
		require.ErrorAs(t, err, new(Refusal))
		require.ErrorContains(t, err, c.refusal)
		return
	}
	before := s.rows(query)
	report := s.revert(commits, false)
	if require.Equal(t, c.conflict != "", report.IsRefused, report.Conflicts); report.IsRefused {
		require.Regexp(t, c.conflict, strings.Join(report.Conflicts, "\n"))
		require.Equal(t, before, s.rows(query))
		report = s.revert(commits, true)
	}
	require.True(t, report.IsDone)
	require.Equal(t, c.want, s.rows(query))
	require.Equal(t, c.inserted, report.Inserted)
	require.Empty(t, s.revert(commits, c.conflict != "").Tables, "a repeat")
	require.Equal(t, c.want, s.rows(query))
}

func TestPrintedSQLDoesWhatTheTrialDid(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(s *site) {
		s.reset(family)
		s.err("DELETE FROM t WHERE id = 1; UPDATE t SET mail = E'\\\\.'")
		r, err := s.prepare(s.commits())
		require.NoError(s.t, err)
		trial, err := r.Apply(s.t.Context(), false, false)
		require.NoError(s.t, err)
		require.Len(s.t, trial.Tables, 2)
		require.Empty(s.t, s.column("SELECT mail FROM t WHERE mail IN ('a', 'b')"))
		var script bytes.Buffer
		require.NoError(s.t, r.WriteSQL(s.t.Context(), &script))
		psql := exec.Command("psql", "-Xq", "-v", "ON_ERROR_STOP=1", s.pg.DSN("shop", "postgres"), "-c",
			`\connect "The Shop"`, "-f", "-")
		psql.Stdin = &script
		said, err := psql.CombinedOutput()
		require.NoError(s.t, err, "%s", said)
		require.Equal(s.t, original+" (7,1) (8,2)", s.rows("t")+" "+s.rows("c"))
	})
}
