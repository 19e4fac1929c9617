// This file tests which database of a replayed server a host gets.

package gateway

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// newScratch starts a server that stands for one which has replayed its log.
func newScratch(t *testing.T) pglog.Scratch {
	dir, err := os.MkdirTemp("", "replayed")
	require.NoError(t, err)
	server, err := postgres.Start(t.Context(), postgres.Options{Dir: dir, Remove: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, server.Kill()) })
	psql, err := server.Tool(t.Context(), "psql")
	require.NoError(t, err)
	s := pglog.Scratch{Time: time.Now(), Dir: t.TempDir()}
	s.Config, err = pgx.ParseConfig(server.DSN(postgres.Superuser, "postgres"))
	require.NoError(t, err)
	s.Run = func(ctx context.Context, argv []string, env map[string]string) ([]byte, error) {
		cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
		cmd.Env, cmd.Stderr = []string{"PATH=" + filepath.Dir(psql.Path) + ":" + os.Getenv("PATH")}, os.Stderr
		for name, value := range env {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
		return cmd.Output()
	}
	psql.Args = append(psql.Args, "-v", "ON_ERROR_STOP=1")
	psql.Stdin = bytes.NewBufferString(`
CREATE ROLE "shop owner"; CREATE DATABASE "my shop" OWNER "shop owner";
COMMENT ON DATABASE "my shop" IS E'Our orders\nforgeyard-id: db/production ours 3';
CREATE DATABASE blog; COMMENT ON DATABASE blog IS 'forgeyard-id: db/production-blog ours 3';
CREATE DATABASE rehearsal; COMMENT ON DATABASE rehearsal IS 'forgeyard-id: db/production theirs 3';
CREATE DATABASE quoted; COMMENT ON DATABASE quoted IS 'not forgeyard-id: db/production ours 3';
CREATE TABLE tokens AS SELECT 'a secret of the fleet';
\c "my shop"
CREATE TABLE orders AS SELECT 'an order' AS item; ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
CREATE UNLOGGED TABLE sessions ();`)
	said, err := psql.CombinedOutput()
	require.NoError(t, err, "%s", said)
	return s
}

func TestHostGetsOnlyADatabaseWithTheIDOfItsEnvironment(t *testing.T) {
	sample.Long(t)
	s, owner := newScratch(t), dumps.Owner{Environment: "db/production", Fleet: "ours"}
	r := replay{Gateway: &Gateway{Config: Config{Logger: slog.New(slog.DiscardHandler)}}, owner: owner}
	for _, name := range []string{"postgres", "blog", "rehearsal", "quoted", "missing"} {
		_, err := r.dump(t.Context(), s, name)
		require.ErrorIs(t, err, pglog.ErrNoDatabase, name)
	}

	last, err := r.dump(t.Context(), s, "my shop")
	require.NoError(t, err)
	require.Equal(t, `these unlogged tables are empty: "my shop".public.sessions`, last.Warning)
	var sent bytes.Buffer
	require.NoError(t, sendFolder(&sent, s.Dir))
	require.Contains(t, sent.String(), "an order")
	require.NotContains(t, sent.String(), "a secret of the fleet")

	archive, err := gzip.NewReader(&sent)
	require.NoError(t, err)
	var size int64
	for files := tar.NewReader(archive); ; {
		header, err := files.Next()
		if err == io.EOF {
			break
		}
		require.NoError(t, err)
		size += header.Size
	}
	require.Equal(t, last.Snapshot.Bytes, size)
}
