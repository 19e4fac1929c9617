// This file tests what a user's command learns about a database elsewhere.

package dumps

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestClientGetsThePasswordOnlyInAFileThatNamesTheServer(t *testing.T) {
	external := model.External{URLSecret: "DATABASE_URL", Authority: "the authority"}
	db, err := Open(model.Service{}, external, `postgres://shop:se%3Acret%5C@db.example.org:5441/orders`)
	require.NoError(t, err)
	argv, env := db.Client([]string{"sh", "-c", `env | grep -c cret; cat "$PGPASSFILE" "$PGSSLROOTCERT"
		echo "; $PGUSER@$PGHOST:$PGPORT/$PGDATABASE $PGSSLMODE $0"`, "two words"})
	command := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "TMPDIR=" + t.TempDir()}
	for name, value := range env {
		command.Env = append(command.Env, name+"="+value)
	}
	out, err := command.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Equal(t, "0\n"+`db.example.org:*:*:shop:se\:cret\\`+
		"\nthe authority; shop@db.example.org:5441/orders verify-ca two words\n", string(out))
}
