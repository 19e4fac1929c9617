// This file creates a temporary admin user in this machine's PostgreSQL server, for use by the init and restore commands.

package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/ospackage"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pglogin"
	"github.com/forgeyard/forgeyard/migrations"
)

// LocalPostgres can be given instead of a database administrator's URL, and selects the PostgreSQL server on this machine.
const LocalPostgres = "local"

const (
	// setupRole is the temporary PostgreSQL role that sets up the database. It is a superuser so that it can be dropped
	// afterwards: PostgreSQL refuses to drop an ordinary role while privileges that it granted are still in effect.
	setupRole        = "forgeyard_setup"
	dropSetupRole    = "DROP ROLE IF EXISTS " + setupRole + ";\n"
	minServerVersion = 15
)

var errLocalPostgres = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-INIT-005", Message: "this machine's PostgreSQL cannot be used",
	Hint: "start it, or give --postgres the URL of another server",
}

// startPostgresHint returns the commands that start PostgreSQL now and at each boot.
func startPostgresHint(manager ospackage.Manager) string {
	const start = "sudo systemctl enable --now postgresql"
	install := manager.Install(ospackage.PostgreSQL)
	if manager == ospackage.DNF { // The DNF package does not initialize a database cluster.
		return "start it with: " + start + "; a new server first needs: " + install + " && sudo postgresql-setup --initdb"
	}
	return "start it with: " + start + "; if it is not installed: " + install
}

// loginHint returns advice for a failed PostgreSQL login over TCP. The suggested pg_hba.conf line
// names only Forgeyard's database roles, so other programs are unaffected. It says "samehost", because
// "localhost" would match only if that is the first name in a reverse lookup of the client's address.
func loginHint(failure error, hbaFile string) string {
	if _, refused := errors.AsType[*pgconn.PgError](failure); !refused {
		return "add localhost to listen_addresses in its postgresql.conf, and run: sudo systemctl restart postgresql"
	}
	return fmt.Sprintf(`put "host all %s,%s,%s samehost scram-sha-256" first in %s, and run: sudo -u postgres psql -c 'SELECT pg_reload_conf()'`,
		setupRole, migrations.OwnerRole, migrations.AppRole, hbaFile)
}

// UsesLocalPostgres reports whether each daemon looks for its database on its own machine.
func (f Fleet) UsesLocalPostgres() bool {
	dsn, err := readDSN(appFile(f.Dir))
	if err != nil {
		return false
	}
	cfg, err := pgconn.ParseConfig(dsn)
	return err == nil && isLocal(cfg.Host)
}

// AsUser returns a command that runs as another user of this machine. Unless this process is root's, it uses sudo, without a prompt.
func AsUser(ctx context.Context, user string, args ...string) *exec.Cmd {
	prefix := []string{"sudo", "-n", "-u", user, "--"}
	if os.Geteuid() == 0 { // After su, root's PATH lacks the folders of system programs.
		prefix = []string{"env", "PATH=" + os.Getenv("PATH") + ":/usr/sbin:/sbin", "runuser", "-u", user, "--"}
	}
	cmd := exec.CommandContext(ctx, prefix[0], append(prefix[1:], args...)...)
	cmd.Dir = "/" // Run in the root directory, because the other user may have no access to the working directory.
	return cmd
}

// superuserSQL runs statements through the Unix socket. They travel on standard input, so other users do not see them.
func superuserSQL(ctx context.Context, sql string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var problem strings.Builder
	cmd := AsUser(ctx, "postgres", "psql", "--no-psqlrc", "--no-password", "-qAt", "-F", " ", "-v", "ON_ERROR_STOP=1")
	cmd.Stdin, cmd.Stderr = strings.NewReader(sql), &problem
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s (%w)", strings.Join(strings.Fields(problem.String()), " "), err)
	}
	return string(out), nil
}

// BorrowLocalAdmin creates a temporary role in this machine's PostgreSQL. It returns the role's connection URL, and a function that drops
// the role. If the command is killed, the leftover role is harmless, because its password is stored nowhere. The next command replaces it.
func BorrowLocalAdmin(ctx context.Context) (url string, drop func() error, err error) {
	if _, err := exec.LookPath("psql"); err != nil {
		return "", nil, errLocalPostgres.Because("PostgreSQL is not installed on this machine").
			Hinted("give --postgres the URL of another server, or install it: %s", ospackage.Local().Install(ospackage.PostgreSQL))
	}
	var port, version int
	out, err := superuserSQL(ctx, "SELECT current_setting('port'), current_setting('server_version_num')::int / 10000")
	if err == nil {
		_, err = fmt.Sscan(out, &port, &version)
	}
	if err != nil {
		return "", nil, errLocalPostgres.Wrap(err, "this machine's PostgreSQL does not answer").Hinted("%s", startPostgresHint(ospackage.Local()))
	}
	if version < minServerVersion {
		return "", nil, errLocalPostgres.Because("this machine has PostgreSQL %d, and Forgeyard needs %d or later", version, minServerVersion).
			Hinted("use Debian 12, Ubuntu 24.04 or a later release, or give --postgres the URL of another server")
	}
	password := rand.Text()
	create := "CREATE ROLE " + setupRole + " LOGIN SUPERUSER PASSWORD '" + pglogin.ScramVerifier(password) + "';"
	if _, err := superuserSQL(ctx, dropSetupRole+create); err != nil {
		return "", nil, errLocalPostgres.Wrap(err, "the PostgreSQL role %s was not created", setupRole).Hinted("give --postgres the URL of an administrator")
	}
	drop = func() error {
		if _, err := superuserSQL(context.WithoutCancel(ctx), dropSetupRole); err != nil {
			return fmt.Errorf("the temporary role %s could not be dropped, and is still in PostgreSQL: %w", setupRole, err)
		}
		return nil
	}
	url = fmt.Sprintf("postgres://%s:%s@localhost:%d/postgres", setupRole, password, port)
	conn, err := connect(ctx, url)
	if err != nil {
		_ = drop() // Ignore an error from the cleanup, because the failed login is the more useful error.
		hbaFile, _ := superuserSQL(ctx, "SHOW hba_file")
		return "", nil, errLocalPostgres.Wrap(err, "this machine's PostgreSQL accepts no password on localhost").
			Hinted("%s", loginHint(err, cmp.Or(strings.TrimSpace(hbaFile), "its pg_hba.conf")))
	}
	_ = conn.Close(ctx) // The error is ignored, because no transaction is open.
	return url, drop, nil
}
