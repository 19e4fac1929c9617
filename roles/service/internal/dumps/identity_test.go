// This file tests the id of a database elsewhere, and what its URL asks of TLS, against real servers.

package dumps

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func ofGeneration(n uint64) ID { return ID{Owner: Owner{"db/production", "fleet", n}} }

func (m *managed) inspect() Inspection {
	m.t.Helper()
	found, err := ReadAnswer([]byte(m.must(m.db.Inspect())))
	require.NoError(m.t, err)
	return found
}

func (m *managed) stamp(id ID) {
	m.t.Helper()
	m.db = m.db.As(id)
	m.must(m.db.Stamp(m.inspect().ID))
}

// reached returns the database that an application's URL leads to.
func (m *managed) reached(address string) Inspection {
	m.t.Helper()
	login, err := pgurl.Split(address)
	require.NoError(m.t, err)
	application := &managed{server: m.server}
	application.db, err = OpenAsApplication(m.rev.Service, model.External{}, login)
	require.NoError(m.t, err)
	found, err := ReadAnswer([]byte(application.must(application.db.Probe())))
	require.NoError(m.t, err)
	return found
}

func TestIDFollowsARestoreAndKeepsTheUsersComment(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	const own = "Anna's \\shop\nask first"
	const comment = "SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = 'shop'"
	m.sql("postgres", "COMMENT ON DATABASE shop IS $$"+own+"$$")
	server := m.reached(m.url("reports")).Server
	require.Equal(t, Inspection{Server: server, HasTables: true, IsOwner: true}, m.inspect())
	m.stamp(ofGeneration(1))
	m.stamp(ofGeneration(2))
	require.Equal(t, own+"\n"+ofGeneration(2).String(), m.sql("postgres", comment))
	m.refuses(m.db.Stamp(ofGeneration(1).String()), "somebody else")

	m.must(m.db.Dump())
	restored := ofGeneration(2)
	restored.Restore = "UNDO"
	restored.Contents = model.Snapshot{Time: time.Unix(9, 0).UTC(), Migrations: "shop/a:R:1 shop/b:R:2:unfinished"}
	m.db = m.db.As(restored)
	require.Equal(t, "true", m.must(m.db.Switch(m.load("UNDO", false))))
	require.Equal(t, restored, ParseID(m.inspect().ID))
	require.Equal(t, own+"\n"+restored.String(), m.sql("postgres", comment))

	other := strings.Replace(m.url("shop"), "/shop?", "/postgres?", 1)
	require.NotEqual(t, m.inspect().Server, m.reached(other).Server)
	require.Equal(t, restored.String(), m.reached(m.url("reports")).ID)
	m.sql("postgres", "DROP DATABASE shop")
	require.Zero(t, m.inspect())
}

func TestSwitchIsRefusedForAnotherGeneration(t *testing.T) {
	m := newManaged(t)
	m.stamp(ofGeneration(1))
	m.must(m.db.Dump())
	step := m.load("LATE", false)
	m.sql("shop", order+"('newer')")

	// The recovered fleet writes its id after the switch has begun, so only the renaming transaction can see it.
	recovered, err := pgx.Connect(t.Context(), m.pg.DSN("postgres", "postgres"))
	require.NoError(t, err)
	defer recovered.Close(t.Context())
	_, err = recovered.Exec(t.Context(), "BEGIN; COMMENT ON DATABASE shop IS '"+ofGeneration(12).String()+"'")
	require.NoError(t, err)
	said := make(chan string, 1)
	go func() {
		out, _ := m.exit(m.db.Switch(step))
		said <- out
	}()
	require.Eventually(t, func() bool {
		return m.sql("postgres", "SELECT count(*) FROM pg_locks WHERE NOT granted") == "1"
	}, time.Minute, 50*time.Millisecond)
	_, err = recovered.Exec(t.Context(), "COMMIT")
	require.NoError(t, err)
	out := <-said
	require.Equal(t, "1tea 2newer", m.orders("shop"), out)
	require.Contains(t, out, "generation")

	visitor := m.connect("shop")
	m.refuses(m.db.Switch(step), "generation")
	require.NoError(t, visitor.Ping(t.Context()), "a repeated attempt ends no connection")
}

func TestSessionsOfTheApplicationsRolesAreSeen(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.connect("reports")
	m.db = m.db.Watching(nil)
	require.Empty(t, m.must(m.db.Sessions(100*time.Millisecond)), "neither our own session nor another role counts")
	m.db = m.db.Watching([]string{"shop", "reports.tenant"})
	require.Equal(t, "reports", m.must(m.db.Sessions(time.Minute)))

	t.Log("a worker connects only for the moment of each job")
	m.db = m.db.Watching(nil)
	seen := make(chan string, 1)
	go func() {
		out, _ := m.exit(m.db.Sessions(time.Minute))
		seen <- out
	}()
	require.Eventually(t, func() bool {
		require.NoError(t, m.connect("shop").Close(t.Context()))
		return len(seen) > 0
	}, 2*time.Minute, 200*time.Millisecond)
	require.Equal(t, "shop", <-seen)
}

func TestDemandForTLSReachesThePrograms(t *testing.T) {
	certificate := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("public")}))
	bundle := filepath.Join(t.TempDir(), "bundle.pem")
	require.NoError(t, os.WriteFile(bundle, []byte("# A comment\n"+certificate), 0o600))
	t.Setenv("SSL_CERT_FILE", bundle)
	for _, query := range []string{"ssl=verify-full", "sslrootcert=system", "sslaccept=strict"} {
		db, err := Open(model.Service{}, model.External{}, "postgres://shop@db/shop?"+query)
		require.NoError(t, err)
		require.Subset(t, db.Env(), map[string]string{"PGSSLMODE": "verify-full", "AUTHORITY_1": certificate}, query)
	}

	m := newManaged(t)
	m.open(m.url("shop") + "&sslmode=require&sslrootcert=/on/my/laptop.pem")
	m.refuses(m.db.Inspect(), "/on/my/laptop.pem")
}
