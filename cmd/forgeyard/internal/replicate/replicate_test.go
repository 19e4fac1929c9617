// This file interrupts and fails a move everywhere, and copies what has troubled others with pg_dump and pg_restore.

package replicate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func (w *world) finish(c Command) {
	w.t.Helper()
	w.dead, w.afterChange, w.refuses = false, func() {}, func(string) bool { return false }
	_, err := c.Run(w.t.Context())
	require.NoError(w.t, err)
	w.requireMoved()
}

func TestRepeatingFinishesAMoveThatWasInterruptedAtAnyStep(t *testing.T) {
	sample.Long(t)
	s := startServers(t)
	for n, reached := 1, true; reached; n++ {
		w, count, at := newWorld(t, s), 0, ""
		ctx, interrupt := context.WithCancel(t.Context())
		c := w.command(n%2 == 0)
		_, err := c.Run(operation.WithTrace(ctx, func(step operation.Step) {
			w.order()
			if count++; count == n {
				at = step.String()
				interrupt()
			}
		}))
		interrupt()
		t.Log("interrupted before", at)
		if reached = at != ""; reached {
			require.ErrorIs(t, err, context.Canceled)
		} else {
			require.NoError(t, err)
			require.Greater(t, n, 18)
		}
		if w.environments[db].Settings.External == nil {
			w.requireOpen()
		}
		w.finish(c)
	}
}

func TestRepeatingFinishesAMoveThatWasKilledAfterAnyRequest(t *testing.T) {
	sample.Long(t)
	s := startServers(t)
	for n, reached := 1, true; reached; n++ {
		w, count := newWorld(t, s), 0
		ctx, kill := context.WithCancel(t.Context())
		w.afterChange = func() {
			if count++; count == n {
				w.dead = true
				kill()
			}
		}
		_, _ = w.command(false).Run(ctx) // Nobody sees the result of a killed command.
		kill()
		t.Log("killed after the request", n)
		reached = w.dead
		require.True(t, reached || n > 15)
		w.finish(w.command(false))
	}
}

func TestOldDatabaseServesAfterAFailureBeforeTheSwitch(t *testing.T) {
	sample.Long(t)
	s := startServers(t)
	w := newWorld(t, s)
	for _, failing := range []string{"exec " + copyMark + " postgres true", "stop " + worker, "set " + db} {
		w.refuses = func(what string) bool { return strings.HasPrefix(what, failing) }
		_, err := w.command(false).Run(t.Context())
		require.ErrorIs(t, err, errFailed, failing)
		w.requireOpen()
		w.order()
		require.Equal(t, fmt.Sprint(w.orders), w.onOld("SELECT count(*) FROM orders"))
		require.Equal(t, "0", w.onNew("postgres", "SELECT count(*) FROM pg_database WHERE datname = 'shop'"))
	}

	t.Log("the database that a killed attempt has left counts as free room")
	w.onNew("postgres", "CREATE DATABASE shop OWNER shop")
	plan, err := w.command(false).Decide(t.Context())
	require.NoError(t, err)
	require.Positive(t, plan.facts.server.Leftover)

	t.Log("after the switch, a repeated command can correct the URL")
	w.refuses = func(what string) bool { return what == "rollback "+shop }
	_, err = w.command(false).Run(t.Context())
	require.ErrorIs(t, err, errUnfinished)
	corrected := w.command(false)
	corrected.AppOptions = "application_name=corrected"
	w.finish(corrected)
	assert.Contains(t, w.running[worker][urlSecret], "application_name=corrected")

	t.Log("so can one after the applications have started, while they go on writing")
	corrected.AppOptions = "application_name=later"
	w.finish(corrected)
	assert.Contains(t, w.running[worker][urlSecret], "application_name=later")
	live := w.environments[shop].Live
	w.finish(corrected)
	assert.Same(t, live, w.environments[shop].Live, "the same options restart nothing")
	w.stored[db][urlSecret] += "&application_name=changed"
	corrected.AppOptions = "application_name=last"
	_, err = corrected.Run(t.Context())
	require.ErrorIs(t, err, errUnfinished)
	assert.NotContains(t, w.stored[shop][urlSecret], "application_name=last")

	t.Log("a fleet that was recovered from an older backup does not empty the database")
	w.environments[db].Settings.External = nil
	_, err = w.command(false).Run(t.Context())
	require.ErrorIs(t, err, errRefused)
	require.Equal(t, fmt.Sprint(w.orders), w.onNew("shop", "SELECT count(*) FROM orders"))
}

func TestLeftoverRecordKeepsTheUsersLaterStopAndMaintenance(t *testing.T) {
	w := newWorld(t, startServers(t))
	w.afterChange = func() { w.dead = w.environments[db].Maintenance != nil }
	_, err := w.command(false).Run(t.Context())
	require.ErrorIs(t, err, errFailed)

	w.dead, w.afterChange = false, func() {}
	w.roll(worker, model.Deploy)
	w.roll(worker, model.Stop)
	w.environments[shop].Maintenance = &model.Maintenance{Reason: "stocktaking"}
	c := w.command(false)
	declined := errors.New("declined")
	c.Confirm = func(context.Context, Plan) error { return declined }
	_, err = c.Run(t.Context())
	require.ErrorIs(t, err, declined)
	assert.Equal(t, model.Stop, w.environments[worker].Live.Action)
	assert.NotNil(t, w.environments[shop].Maintenance)
	assert.Equal(t, model.Rollback, w.environments[shop].Live.Action, "the command has stopped it")
	assert.Nil(t, w.environments[db].Maintenance)
}

func TestSiteThatTheUserHasStoppedKeepsAnOrdinaryMaintenance(t *testing.T) {
	w := newWorld(t, startServers(t))
	w.afterChange = func() { w.dead = w.environments[db].Maintenance != nil }
	_, err := w.command(false).Run(t.Context())
	require.ErrorIs(t, err, errFailed)

	w.dead, w.afterChange = false, func() {}
	w.roll(shop, model.Deploy)
	w.roll(shop, model.Stop)
	c := w.command(false)
	declined := errors.New("declined")
	c.Confirm = func(context.Context, Plan) error { return declined }
	_, err = c.Run(t.Context())
	require.ErrorIs(t, err, declined)
	assert.Equal(t, model.Stop, w.environments[shop].Live.Action)
	assert.NotNil(t, w.environments[shop].Maintenance)
	assert.False(t, w.environments[shop].Maintenance.IsForMove())
}

func TestUndoDuringTheRehearsalStopsNothing(t *testing.T) {
	w := newWorld(t, startServers(t))
	_, err := w.command(false).Run(operation.WithTrace(t.Context(), func(operation.Step) {
		w.environments[worker].RunsUndone = true
	}))
	require.ErrorContains(t, err, "taken back")
	require.Empty(t, w.replaced)
}

func TestURLIsAssumedOnlyIfTheImageHasNoShell(t *testing.T) {
	w := newWorld(t, startServers(t))
	for failure, want := range map[error]error{ErrNoProgram: nil, errors.New("timed out"): errRefused} {
		c := w.command(false)
		c.Exec = func(ctx context.Context, name, input string, argv ...string) (string, error) {
			if name == worker {
				return "", failure
			}
			return w.exec(ctx, name, input, argv...)
		}
		_, err := c.Decide(t.Context())
		require.ErrorIs(t, err, want)
	}
}

func TestOnlyOneCommandMovesADatabase(t *testing.T) {
	w := newWorld(t, startServers(t))
	first := w.command(false)
	first.Confirm = func(ctx context.Context, _ Plan) error {
		_, err := w.command(false).Run(ctx)
		return err
	}
	_, err := first.Run(t.Context())
	require.ErrorIs(t, err, errFailed)
	assert.Equal(t, "0", w.onNew("postgres", "SELECT count(*) FROM pg_roles WHERE rolname = 'shop'"))
}

func TestCopyKeepsWhatARestoreWithoutASuperuserOftenLoses(t *testing.T) {
	sample.Long(t)
	w := newWorld(t, startServers(t))
	w.onOld(`CREATE SCHEMA "Our tools"; CREATE EXTENSION citext SCHEMA "Our tools"; CREATE EXTENSION pg_buffercache;
		COMMENT ON SCHEMA public IS 'ours'; COMMENT ON TABLE orders IS 'paid';
		CREATE ROLE former; CREATE ROLE reader;
		CREATE TABLE items (name "Our tools".citext UNIQUE, "order" int REFERENCES orders);
		ALTER TABLE items OWNER TO former; INSERT INTO items VALUES ('Thé', NULL); GRANT SELECT ON orders TO reader;
		ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reader;
		CREATE MATERIALIZED VIEW names AS SELECT name FROM items; SELECT lo_from_bytea(4711, 'scan');
		CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END';
		CREATE TRIGGER refuse BEFORE INSERT ON items EXECUTE FUNCTION refuse();
		ALTER DATABASE postgres SET search_path = "Our tools", public; ALTER ROLE postgres SET timezone = 'Asia/Tokyo'`)
	c := w.command(true)
	_, err := c.Run(t.Context())
	require.ErrorIs(t, err, errRefused)
	w.onNew("postgres", "CREATE ROLE reader")

	t.Log("a table that the owner could not back up fails the rehearsal")
	w.onOld("ALTER TABLE items ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
	_, err = c.Run(t.Context())
	require.ErrorIs(t, err, errFailed)
	require.ErrorContains(t, err, "items")
	w.onOld("ALTER TABLE items DISABLE ROW LEVEL SECURITY")

	w.finish(c)
	for statements, want := range map[string]string{
		"SELECT name FROM names WHERE name = 'tHé'":                             "Thé",
		"SELECT encode(lo_get(4711), 'escape')":                                 "scan",
		"SELECT obj_description('orders'::regclass)":                            "paid",
		"SELECT count(*) FROM pg_stats WHERE tablename = 'items'":               "2",
		"SELECT count(*) FROM pg_constraint WHERE conrelid = 'items'::regclass": "2",
		"SHOW timezone": "Asia/Tokyo",
		"ALTER TABLE items ADD price int; ALTER EXTENSION citext UPDATE":                 "",
		"SELECT has_table_privilege('reader', 'orders', 'SELECT')":                       "t",
		"CREATE TABLE later (); SELECT has_table_privilege('reader', 'later', 'SELECT')": "t",
	} {
		assert.Equal(t, want, query(t, w.running[db][urlSecret], statements), statements)
	}
	assert.Equal(t, "pg_buffercache", w.onNew("shop_template", "SELECT extname FROM pg_extension ORDER BY oid DESC"))
}

func TestApplicationsOwnDatabaseKeepsItsNameAndItsCollation(t *testing.T) {
	sample.Long(t)
	w := newWorld(t, startServers(t))
	w.onOld("CREATE DATABASE store TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'sv'")
	query(t, w.old.DSN("postgres", "store"), "CREATE TABLE names AS SELECT unnest(ARRAY['z', 'ä', 'B']) AS name")
	for name := range w.running {
		w.running[name][urlSecret] = "postgres://postgres:old@db/store"
	}
	w.environments[shop].Live.Action, w.environments[worker].Live.Action = model.Stop, model.Stop
	w.environments[shop].Maintenance = &model.Maintenance{}
	c := w.command(false)
	_, err := c.Run(t.Context())
	require.ErrorIs(t, err, errRefused, "the database postgres has tables too")
	c.Database = "store"
	_, err = c.Run(t.Context())
	require.NoError(t, err)
	assert.Equal(t, "Bzä", query(t, w.stored[shop][urlSecret], "SELECT string_agg(name, '' ORDER BY name) FROM names"))
	assert.Contains(t, w.stored[shop][urlSecret], "/store?")
	assert.NotNil(t, w.environments[shop].Maintenance)
}

func TestCopyTakesTheSecondWayOfTheLoader(t *testing.T) {
	sample.Long(t)
	w := newWorld(t, startServers(t))
	w.onOld(`CREATE FUNCTION fold(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower($1)';
		CREATE FUNCTION slug(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT fold($1)';
		CREATE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 9';
		CREATE TABLE items (name text, slug text GENERATED ALWAYS AS (slug(name)) STORED,
			size int CONSTRAINT small CHECK (size < most()));
		INSERT INTO items (name, size) VALUES ('Tea', 5); CREATE INDEX ON items (slug(name));
		CREATE OR REPLACE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 2'`)
	c, notes := w.command(false), ""
	c.Note = func(format string, args ...any) { notes += fmt.Sprintf(format, args...) }
	w.finish(c)
	assert.Equal(t, "tea", w.onNew("shop", "SELECT slug FROM items"))
	assert.Equal(t, 1, strings.Count(notes, "NOT VALID"), notes)
}

func TestMoveOpensTheProvidersSchemaPublicForLaterRestores(t *testing.T) {
	sample.Long(t)
	w := newWorld(t, startServers(t))
	w.onNew("postgres", "CREATE ROLE administrators ROLE admin; ALTER DATABASE template0 ALLOW_CONNECTIONS true")
	w.onNew("template0", "ALTER SCHEMA public OWNER TO administrators")
	w.finish(w.command(false))
	assert.Equal(t, "t", w.onNew("shop_template", "SELECT has_schema_privilege('shop', 'public', 'CREATE')"))
}

func TestMoveRefusesToLeaveAnEventTriggerBehind(t *testing.T) {
	sample.Long(t)
	w := newWorld(t, startServers(t))
	w.onOld(`CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
		CREATE EVENT TRIGGER audits ON ddl_command_end EXECUTE FUNCTION audit()`)
	_, err := w.command(false).Run(t.Context())
	require.ErrorIs(t, err, errFailed)
	require.ErrorContains(t, err, "audits")
	w.requireOpen()
}
