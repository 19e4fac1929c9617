// This file reverts random mistakes in random schemas.

package revert

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// tables is the number of tables in a schema. Each refers to an earlier one, or to itself.
const tables = 4

type dice struct{ *rand.Rand }

func (d dice) of(choices ...string) string { return choices[d.IntN(len(choices))] }

func (d dice) schema() string {
	var sql strings.Builder
	sql.WriteString(`CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		NEW.edits := NEW.edits + 1; RETURN NEW; END $$;
		CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		UPDATE t0 SET b = b + 1 WHERE id = 40; RETURN NULL; END $$;`)
	for i := range tables {
		name := fmt.Sprint("t", i)
		partitions := d.of("", "", "PARTITION BY HASH (id)")
		fmt.Fprintf(&sql, `CREATE TABLE %s (id int PRIMARY KEY, parent int, a text, b int, edits int DEFAULT 0,
			twice int GENERATED ALWAYS AS (b * 2) STORED) %s;`, name, partitions)
		for n := 0; n < 2 && partitions != ""; n++ {
			fmt.Fprintf(&sql, "CREATE TABLE %s_%d PARTITION OF %[1]s FOR VALUES WITH (MODULUS 2, REMAINDER %[2]d);",
				name, n)
		}
		fmt.Fprintf(&sql, `INSERT INTO %s SELECT n, nullif(n * %d %% 31, 0), (SELECT string_agg(md5((n * m)::text), '')
			FROM generate_series(1, 1 + n %% 9 / 8 * 200) m), n FROM generate_series(1, 40) n;`, name, 1+d.IntN(30))
		parent := d.IntN(max(i, 1))
		if i > 0 || partitions == "" {
			fmt.Fprintf(&sql, "ALTER TABLE %s ADD FOREIGN KEY (parent) REFERENCES t%d ON UPDATE CASCADE ON DELETE %s;",
				name, parent, d.of("CASCADE", "SET NULL", "CASCADE DEFERRABLE INITIALLY DEFERRED"))
		}
		trigger := d.of("", "BEFORE UPDATE ON %s FOR EACH ROW EXECUTE FUNCTION touch()",
			"AFTER INSERT OR DELETE ON %s FOR EACH ROW EXECUTE FUNCTION tally()")
		if trigger != "" && (i > 0 || trigger[0] == 'B') {
			fmt.Fprintf(&sql, "CREATE TRIGGER x "+trigger+";", name)
		}
	}
	return sql.String()
}

func (d dice) where() string {
	return fmt.Sprintf(" WHERE id %% %d = %d", []int{3, 7, 19, 41}[d.IntN(4)], d.IntN(3))
}

// mistake returns statements that insert nothing.
func (d dice) mistake(nth int) string {
	var sql strings.Builder
	for n := range 1 + d.IntN(4) {
		table := fmt.Sprint("t", d.IntN(tables))
		statement := d.of("DELETE FROM %s", "DELETE FROM %s", "UPDATE %s SET a = 'wrong'", "UPDATE %s SET b = -b",
			"UPDATE %s SET parent = NULL, b = 0", "UPDATE %s SET id = id + "+strconv.Itoa(1000<<(4*nth+n)))
		statement = fmt.Sprintf(statement, table) + d.where()
		if d.IntN(25) == 0 {
			statement = "SET CONSTRAINTS ALL IMMEDIATE; TRUNCATE " + table + " CASCADE"
		}
		sql.WriteString("SAVEPOINT s; " + statement + d.of("; RELEASE s;", ";", ";", "; ROLLBACK TO s;"))
	}
	return "BEGIN; " + sql.String() + "COMMIT"
}

// laterWrite returns a statement whose values are in no earlier row.
func (d dice) laterWrite(n int) string {
	table := fmt.Sprint("t", d.IntN(tables))
	return d.of(
		fmt.Sprintf("UPDATE %s SET a = 'later %d'%s", table, n, d.where()),
		fmt.Sprintf("UPDATE %s SET b = %d%s", table, 5000+n, d.where()),
		fmt.Sprintf("INSERT INTO %s VALUES (%d, %s, 'later %d', 5000)", table, 35+d.IntN(30), d.of("NULL", "2", "9"),
			n),
		"DELETE FROM "+table+d.where(),
		"VACUUM "+table,
	)
}

func (s *site) all(columns, where string) (rows []string) {
	for i := range tables {
		rows = append(rows, s.column(fmt.Sprintf("SELECT concat('t%d ', ROW(%s)) FROM t%[1]d t WHERE %[3]s",
			i, columns, where))...)
	}
	slices.Sort(rows)
	return rows
}

func (s *site) everything() []string { return s.all("id, parent, md5(a), b, edits, twice", "true") }

// laterValues leaves the keys out, because a revert may change those back.
func (s *site) laterValues() []string {
	return append(s.all("a", "a LIKE 'later%'"), s.all("b", "b >= 5000")...)
}

func TestRevertGivesTheEarlierRowsAndKeepsEveryLaterWrite(t *testing.T) {
	sample.Long(t)
	first, _ := strconv.Atoi(os.Getenv("FORGEYARD_SEED"))
	count, _ := strconv.Atoi(cmp.Or(os.Getenv("FORGEYARD_SEEDS"), "10"))
	onEachServer(t, func(s *site) {
		for seed := first; seed < first+count; seed++ {
			s.t.Log("seed", seed)
			s.checkSeed(dice{rand.New(rand.NewPCG(uint64(seed), 1))}, seed%2 == 1)
		}
	})
}

func (s *site) checkSeed(d dice, hasLaterWrites bool) {
	t := s.t
	s.reset(d.schema())
	earlier := s.everything()
	for nth := range 1 + d.IntN(3) {
		statements := d.mistake(nth)
		t.Log(statements)
		s.err(statements)
		s.exec(d.of("", "VACUUM")) // The next commit may reuse the places of rows.
	}
	for n := 0; n < 6 && hasLaterWrites; n++ {
		statement := d.laterWrite(n)
		t.Log(statement, s.try(statement)) // A constraint may refuse it.
	}
	commits, present, later := s.commits(), s.everything(), s.laterValues()
	if len(commits) == 0 {
		return
	}
	s.requireAgreesWithWaldump(commits)
	report := s.revert(commits, false)
	if !hasLaterWrites {
		require.Empty(t, report.Conflicts)
		require.Equal(t, earlier, s.everything())
	} else if report.IsRefused {
		require.Equal(t, present, s.everything())
		require.True(t, s.revert(commits, true).IsDone)
	}
	require.Equal(t, later, s.laterValues())
	for _, check := range s.column(`SELECT format('ALTER TABLE %s ADD %s', conrelid::regclass,
		pg_get_constraintdef(oid)) FROM pg_constraint WHERE contype = 'f' AND conparentid = 0`) {
		s.exec("BEGIN; " + check + "; ROLLBACK")
	}
	reverted := s.everything()
	s.revert(commits, true)
	require.Equal(t, reverted, s.everything(), "a repeat")
}

var dumpedChange = regexp.MustCompile(`tx: +(\d+),.* desc: (?:HOT_)?(DELETE|UPDATE)`)

func (s *site) requireAgreesWithWaldump(commits []pglog.Commit) {
	program, err := filepath.EvalSymlinks(s.bin.Postgres)
	require.NoError(s.t, err)
	said, err := exec.Command(filepath.Join(filepath.Dir(program), "pg_waldump"), "-p", s.dir+"/data", "-r", "Heap",
		"-s", s.mistakes[0].from.String(), "-e", s.mistakes[len(s.mistakes)-1].to.String()).Output()
	require.NoError(s.t, err)
	ours, theirs := map[string]int{}, map[string]int{}
	for _, c := range commits {
		for _, change := range c.Tuples {
			if kind := map[pglog.Operation]string{pglog.Delete: "DELETE",
				pglog.Update: "UPDATE"}[change.Operation]; kind != "" {
				ours[fmt.Sprint(change.Transaction, " ", kind)]++
			}
		}
	}
	isCommitted := map[string]bool{}
	for _, found := range dumpedChange.FindAllStringSubmatch(string(said), -1) {
		if _, isKnown := isCommitted[found[1]]; !isKnown {
			isCommitted[found[1]] = s.column("SELECT pg_xact_status('" + found[1] + "')")[0] == "committed"
		}
		if isCommitted[found[1]] {
			theirs[found[1]+" "+found[2]]++
		}
	}
	require.Equal(s.t, theirs, ours)
}
