// This file tests the journal of SQLite and of Redis, with the real programs.

package journal

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// session is a program that answers each request with one line.
type session struct {
	in  io.WriteCloser
	out *bufio.Scanner
	cmd *exec.Cmd
}

func startSession(t *testing.T, program string, args ...string) *session {
	if _, err := exec.LookPath(program); err != nil {
		sample.Unavailable(t, program+" is missing; make programs installs it")
	}
	s := &session{cmd: exec.Command(program, args...)}
	s.in, _ = s.cmd.StdinPipe()
	out, _ := s.cmd.StdoutPipe()
	s.out, s.cmd.Stderr = bufio.NewScanner(out), s.cmd.Stdout
	require.NoError(t, s.cmd.Start())
	t.Cleanup(s.close)
	return s
}

func (s *session) close() { _, _ = s.in.Close(), s.cmd.Wait() }

func (s *session) ask(request string) string {
	_, _ = fmt.Fprintln(s.in, request)
	s.out.Scan()
	return s.out.Text()
}

// sql returns the errors of some statements.
func (s *session) sql(statements string) (errors string) {
	for said := s.ask(statements + ";\nSELECT 'done';"); said != "done" && said != ""; said = s.out.Text() {
		if strings.Contains(strings.ToLower(said), "error") {
			errors += said
		}
		s.out.Scan()
	}
	return errors
}

func openBank(t *testing.T, r *rig, mode string, accounts int) *session {
	s := startSession(t, "sqlite3", "-batch", r.live("bank"))
	require.Empty(t, s.sql(fmt.Sprintf(`PRAGMA busy_timeout = 60000; PRAGMA synchronous = OFF; PRAGMA journal_mode = %s;
		CREATE TABLE accounts (id INTEGER PRIMARY KEY, money, note); CREATE INDEX rich ON accounts (money);
		CREATE TABLE transfers (n INTEGER PRIMARY KEY, amount);
		INSERT INTO accounts SELECT value, 0, randomblob(900) FROM generate_series(1, %d)`, mode, accounts)))
	return s
}

// transfer moves money from the first half of the accounts to the second.
func transfer(random *rand.Rand, accounts int) string {
	return fmt.Sprintf(`BEGIN IMMEDIATE; INSERT INTO transfers (amount) VALUES (%d);
		UPDATE accounts SET money = money - %[1]d, note = randomblob(%d) WHERE id = %d;
		UPDATE accounts SET money = money + %[1]d WHERE id = %[4]d; COMMIT`,
		1+random.IntN(99), random.IntN(1500), 1+random.IntN(accounts/2), accounts-random.IntN(accounts/2))
}

// audit requires a sound database that has a prefix of the transfers, and returns their number.
func audit(t *testing.T, dir string) (transfers int) {
	t.Helper()
	said, err := exec.Command("sqlite3", dir+"/bank", `PRAGMA integrity_check(1);
		SELECT sum(money), sum(max(money, 0)) - (SELECT total(amount) FROM transfers) FROM accounts;
		SELECT count(*) - coalesce(max(n), 0), count(*) FROM transfers`).CombinedOutput()
	require.NoError(t, err, string(said))
	_, err = fmt.Sscanf(string(said), "ok\n0|0.0\n0|%d", &transfers)
	require.NoError(t, err, string(said))
	return transfers
}

func TestEveryMomentOfSQLiteHasAPrefixOfItsCommits(t *testing.T) {
	sample.Long(t)
	for seed := range uint64(sample.Count(1, 6)) {
		for _, mode := range []string{"wal", "delete"} {
			t.Run(fmt.Sprint(mode, "-", seed), func(t *testing.T) { checkBusyBank(t, mode, seed) })
		}
	}
}

func checkBusyBank(t *testing.T, mode string, seed uint64) {
	const accounts = 6000
	r, random := newRig(t), rand.New(rand.NewPCG(seed, 1))
	bank := openBank(t, r, mode, accounts)
	var committed atomic.Int64
	var writing sync.WaitGroup
	stop := make(chan struct{})
	defer writing.Wait()
	defer close(stop)
	writing.Go(func() {
		for random := rand.New(rand.NewPCG(seed, 2)); ; {
			statement, isTransfer := transfer(random, accounts), false
			switch n := random.IntN(1000); {
			case n < 1:
				statement = fmt.Sprintf("PRAGMA page_size = %d; VACUUM", 512<<random.IntN(5))
			case n < 20:
				statement = "PRAGMA wal_checkpoint(" + []string{"PASSIVE", "RESTART", "TRUNCATE"}[n%3] + ")"
			case n < 25:
				statement = fmt.Sprintf("PRAGMA wal_autocheckpoint = %d; PRAGMA journal_size_limit = %d",
					10<<random.IntN(8), 32+4120*random.IntN(50))
			case n < 35:
				statement = "PRAGMA cache_size = 1; BEGIN; DELETE FROM accounts WHERE id < 300; ROLLBACK"
			default:
				isTransfer = true
			}
			if errors := bank.sql(statement); errors != "" {
				t.Error(errors)
			} else if isTransfer {
				committed.Add(1)
			}
			select {
			case <-stop:
				return
			case <-time.After(time.Duration(random.IntN(300)) * time.Microsecond):
			}
		}
	})
	for range 2 {
		r.restart()
		r.takeBase(nothing)
		least := map[int]int{} // the transfers that each moment must have
		for n := range 16 {
			if n == 8 {
				r.takeBase(func() { r.order(pglog.Continue) })
			}
			time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
			if before := int(committed.Load()); random.IntN(2) == 0 {
				r.order(pglog.Continue)
				least[len(r.journal)] += 0
			} else if r.finish(pglog.Flush); r.last.Unstored == "" {
				least[len(r.journal)] = before
			}
		}
		for position, transfers := range least {
			b := r.bases[0]
			if position >= r.bases[1].end && position%2 == 0 {
				b = r.bases[1]
			}
			require.GreaterOrEqual(t, audit(t, r.restore(b, position)), transfers)
		}
		require.Greater(t, audit(t, r.present()), audit(t, r.restore(r.bases[0], r.bases[0].end)))
	}
}

func TestSQLiteStoresOnlyItsChangesAndIsNeverWritten(t *testing.T) {
	for _, mode := range []string{"wal", "delete", "persist"} {
		t.Run(mode, func(t *testing.T) {
			r, random := newRig(t), rand.New(rand.NewPCG(1, 1))
			bank := openBank(t, r, mode, 2000)
			r.takeBase(nothing)
			require.Less(t, len(r.journal), 20<<10)
			for n := 1; n <= 4; n++ {
				require.Empty(t, bank.sql(transfer(random, 2000)+"; PRAGMA wal_checkpoint"))
				before := describe(r.live(""))
				require.Less(t, r.flush(), 40<<10)
				require.Equal(t, before, describe(r.live("")))
				require.Equal(t, n, audit(t, r.present()))
			}

			t.Log("an open transaction is left out, even if it has spilled into the files")
			require.Empty(t, bank.sql("PRAGMA cache_size = 1; BEGIN; UPDATE accounts SET money = 7"))
			r.order(pglog.Flush)
			require.Equal(t, 4, audit(t, r.present()))
			require.NoError(t, bank.cmd.Process.Kill())
			bank.close()
			r.flush()
			require.Equal(t, 4, audit(t, r.present()))

			t.Log("the database is replaced, and then deleted")
			bank = startSession(t, "sqlite3", "-batch", r.live("bank"))
			require.Empty(t, bank.sql(transfer(random,
				2000)+"; PRAGMA page_size = 512; VACUUM INTO '"+r.live("new")+"'"))
			bank.close()
			require.NoError(t, os.Rename(r.live("new"), r.live("bank")))
			r.flush()
			require.Equal(t, 5, audit(t, r.present()))
			require.NoError(t, os.Remove(r.live("bank")))
			r.flush()
			require.NoFileExists(t, r.present()+"/bank")
		})
	}
}

func TestWALThatBeginsAgainNeedsNoScanIfItsLastFramesAreThere(t *testing.T) {
	r, random := newRig(t), rand.New(rand.NewPCG(1, 1))
	bank := openBank(t, r, "wal", 500)
	require.Empty(t, bank.sql("PRAGMA wal_checkpoint; "+strings.Repeat(transfer(random, 500)+";", 5)))
	r.takeBase(nothing)
	db := r.tops[0].folder.children["bank"].file.database
	db.scanAt = time.Now().Add(time.Hour)
	require.Empty(t, bank.sql(transfer(random, 500)+"; PRAGMA wal_checkpoint; "+transfer(random, 500)))
	r.round()
	require.Equal(t, 7, audit(t, r.present()))

	require.Empty(t, bank.sql(transfer(random, 500)+"; PRAGMA wal_checkpoint(TRUNCATE); "+transfer(random, 500)))
	r.round()
	require.Equal(t, 7, audit(t, r.present()), "the eighth is only in the file, and the scan is not due")
	require.True(t, r.last.Complete.Before(time.Now().Add(-quiet)))
	r.flush()
	require.Equal(t, 9, audit(t, r.present()))
}

func TestEveryMomentOfRedisLoadsAcrossRewrites(t *testing.T) {
	sample.Long(t)
	// serve returns a client. Debian's redis-server is a link to redis-check-rdb.
	serve := func(dir string) (client *session, stop func()) {
		program, err := exec.LookPath("redis-check-rdb")
		if err != nil {
			sample.Unavailable(t, "Redis is missing; make programs installs it")
		}
		socket := t.TempDir() + "/s"
		server := &exec.Cmd{Path: program, Dir: dir, Args: strings.Fields(
			"redis-server --port 0 --appendonly yes --appendfsync no --rdbcompression no --unixsocket " + socket)}
		log, _ := server.StdoutPipe()
		require.NoError(t, server.Start())
		var said string
		for lines := bufio.NewScanner(log); !strings.Contains(strings.ToLower(said), "ready to accept"); {
			require.True(t, lines.Scan(), said)
			said += lines.Text() + "\n"
		}
		client = startSession(t, "redis-cli", "-s", socket)
		return client, func() { _, _ = server.Process.Kill(), server.Wait() }
	}
	r := newRig(t)
	r.budget = chunkSize
	redis, stop := serve(r.live(""))
	defer stop()
	redis.ask("SETRANGE ballast 2000000 x") // The new base file then takes several rounds.
	r.takeBase(nothing)
	var moments []int
	for n := 1; n <= 40; n++ {
		require.Equal(t, fmt.Sprint(n), redis.ask(fmt.Sprint("RPUSH jobs ", n)))
		if n%13 == 1 {
			redis.ask("BGREWRITEAOF")
		}
		if n == 15 {
			r.takeBase(func() { r.round() })
		}
		r.round()
		moments = append(moments, len(r.journal))
	}
	r.flush()
	manifest, _ := os.ReadFile(r.present() + "/appendonlydir/appendonly.aof.manifest")
	require.NotContains(t, string(manifest), "aof.1.", "nothing was rewritten")
	var jobs int
	for n, position := range append(moments, len(r.journal)) {
		restored, stop := serve(r.restore(r.bases[min(n/15, 1)], position))
		_, _ = fmt.Sscan(restored.ask("LLEN jobs"), &jobs)
		require.Equal(t, "2000001", restored.ask("STRLEN ballast"))
		require.Equal(t, strings.TrimPrefix(fmt.Sprint(jobs), "0"), restored.ask("LINDEX jobs -1"), "a job is missing")
		stop()
	}
	require.Equal(t, 40, jobs)
}
