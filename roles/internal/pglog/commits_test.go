// This file tests what is read about each commit, against what the server has said and against pg_waldump.

package pglog

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/corpus"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func (s *site) commits(search Search) (all []Commit) {
	_, err := ReadCommits(s.t.Context(), s.store, s.history, search, func(c Commit) { all = append(all, c) })
	require.NoError(s.t, err)
	return all
}

func (s *site) fileOf(table string) File {
	all, err := s.server().Relations(s.t.Context())
	require.NoError(s.t, err)
	for _, r := range all {
		if r.Table == table {
			return r.File
		}
	}
	require.FailNow(s.t, "no such table", table)
	return File{}
}

// randomTransaction changes the table orders. It returns the deletions and updates that it has committed.
func (s *site) randomTransaction(random *rand.Rand) (committed [2]int64) {
	require.NoError(s.t, s.server().session(s.t.Context(), func(conn *pgx.Conn) error {
		run := func(statement string) int64 {
			tag, err := conn.Exec(s.t.Context(), statement)
			require.NoError(s.t, err, statement)
			return tag.RowsAffected()
		}
		run("BEGIN")
		for range []int{1, 2, 5, 400}[random.IntN(4)] { // The commit of so many savepoints is longer than keptBytes.
			run("SAVEPOINT s")
			kind, first := random.IntN(2), random.IntN(20000)
			statement := []string{"DELETE FROM public.orders", "UPDATE public.orders SET note = random()"}[kind]
			rows := run(fmt.Sprintf("%s WHERE id BETWEEN %d AND %d", statement, first, first+random.IntN(4)))
			if random.IntN(4) == 0 {
				run("ROLLBACK TO s")
			} else {
				committed[kind] += rows
			}
			run("RELEASE s")
		}
		endings := []string{"COMMIT", "COMMIT", "ROLLBACK", "COMMIT PREPARED 'p'", "ROLLBACK PREPARED 'p'"}
		ending := endings[random.IntN(len(endings))]
		if len(ending) > len("ROLLBACK") {
			run("CREATE TABLE public.passing (); DROP TABLE public.passing") // These lists precede its number.
			run("PREPARE TRANSACTION 'p'")
		}
		if run(ending); ending[0] == 'R' {
			committed = [2]int64{}
		}
		return nil
	}))
	return committed
}

func TestEachCommitHasTheRowsThatItsStatementsHaveChanged(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.exec("ALTER SYSTEM SET max_prepared_transactions = 1", "ALTER SYSTEM SET wal_compression = on",
			"ALTER SYSTEM SET wal_keep_size = '1GB'", "ALTER TABLE orders ADD note float8, ADD PRIMARY KEY (id)",
			"INSERT INTO orders SELECT generate_series(1, 20000)")
		require.NoError(t, s.pg.Kill())
		s.start()
		random, began, orders := rand.New(rand.NewPCG(1, 2)), time.Now(), s.fileOf("orders")
		var want, got [][2]int64
		for i := range 25 {
			if rows := s.randomTransaction(random); rows != [2]int64{} {
				want = append(want, rows)
			}
			if i%6 == 0 { // The next changes come with images of their pages.
				s.recycle()
			}
		}
		s.exec("TRUNCATE orders")
		end := s.flush()

		all := s.commits(Search{Since: began, Until: time.Now()})
		for _, c := range all {
			if rows := [2]int64{c.Rows[Change{orders, Delete}], c.Rows[Change{orders, Update}]}; rows != [2]int64{} {
				got = append(got, rows)
			}
			require.False(t, c.IsPartial)
		}
		require.Equal(t, want, got)
		last := all[len(all)-1]
		require.Contains(t, last.Deleted, orders)
		require.Equal(t, []Commit{last}, s.commits(Search{Commit: last.Start}))
		require.Empty(t, s.commits(Search{Commit: last.Start + 8}))
		require.Empty(t, s.commits(Search{Since: time.Now(), Until: time.Now()}))
		require.Equal(t, s.rowsByWaldump(end.Position), s.rowsByRecords())

		restored, _ := s.restore(Target{Time: last.Time, History: s.history.ID, Position: last.Start})
		require.NotEqual(t, "0", restored.value("SELECT count(*) FROM public.orders"), "the moment before that commit")
	})
}

// rowsByRecords counts the changes in the stored WAL, whether they were committed or not.
func (s *site) rowsByRecords() map[Change]int {
	rows := map[Change]int{}
	var records scanner
	records.visit = func(r record) {
		if file, operation := r.row(records.magic); operation != 0 {
			rows[Change{file, operation}]++
		}
	}
	p, err := s.choose(Target{})
	require.NoError(s.t, err)
	segments := assembler{size: s.history.SegmentSize, start: p.Base.Start, use: records.scan}
	require.NoError(s.t, p.download(s.t.Context(), s.history.Key, segments.add))
	require.NoError(s.t, segments.flush())
	return rows
}

func (s *site) rowsByWaldump(end Position) map[Change]int {
	program, err := filepath.EvalSymlinks(s.bin.Postgres)
	require.NoError(s.t, err)
	said, err := exec.Command(filepath.Join(filepath.Dir(program), "pg_waldump"), "-p", s.dir+"/data", "-r", "Heap",
		"-s", s.bases[0].Start.String(), "-e", end.String()).Output()
	require.NoError(s.t, err)
	rows := map[Change]int{}
	operations := map[string]Operation{"INSERT": Insert, "DELETE": Delete, "UPDATE": Update}
	line := regexp.MustCompile(`desc: (?:HOT_)?(INSERT|DELETE|UPDATE).*?#0: rel \d+/(\d+)/(\d+)`)
	for _, found := range line.FindAllStringSubmatch(string(said), -1) {
		database, _ := strconv.ParseUint(found[2], 10, 32) // The pattern allows only digits.
		number, _ := strconv.ParseUint(found[3], 10, 32)
		rows[Change{File{uint32(database), uint32(number)}, operations[found[1]]}]++
	}
	require.NotEmpty(s.t, rows)
	return rows
}

func FuzzRecords(f *testing.F) {
	for _, manager := range []byte{ofLog, ofTransaction, ofTablespace, 8, 10, ofMessage} {
		page := make([]byte, shortHeader+80)
		page[shortHeader], page[shortHeader+16], page[shortHeader+17] = 80, 0x80, manager
		page[shortHeader+recordHeader] = shortData
		corpus.Add(f, fmt.Sprint("record of manager ", manager), page)
	}
	f.Fuzz(func(t *testing.T, segment []byte) {
		const start = 1 << 24
		for at := 0; at+shortHeader <= len(segment); at += pageSize {
			order.PutUint64(segment[at+8:], uint64(start+at))
		}
		tally := commitTally{open: map[uint32]map[Change]int64{}, visit: func(c Commit) {
			require.LessOrEqual(t, len(c.Deleted), len(segment))
		}}
		tally.tuples = &tupleTally{map[uint32][]TupleChange{}, map[Tuple]Position{}, start, 2 * start}
		tally.scanner.keepsRows = len(segment)%2 == 0
		tally.scanner.visit = func(r record) {
			require.Less(t, r.start, r.end)
			_, _, _ = r.note(), r.tablespace(), r.isPrepare()
			tally.add(r)
		}
		if err := tally.scanner.scan(start, segment); err != nil {
			require.ErrorIs(t, err, ErrDamaged)
		}
	})
}
