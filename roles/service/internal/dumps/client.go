// This file lets a user's own command, such as psql, reach a database elsewhere.

package dumps

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// ClientName is the name under which the script of [Database.Client] runs.
const ClientName = "forgeyard-client"

// clientScript moves the password and the authority into files. A password file names its server, so a command that
// connects to another one does not send the password there, and printing the variables does not show it.
const clientScript = `
work=$(mktemp -d)
export PGPASSFILE="$work/passwords"
(umask 077 && printf %s "$PASSWORDS" >"$PGPASSFILE")
if [ -n "${AUTHORITY_1:-}" ]; then
	export PGSSLROOTCERT="$work/authority.pem"
	printf %s "$AUTHORITY_1" "${AUTHORITY_2:-}" "${AUTHORITY_3:-}" >"$PGSSLROOTCERT"
	case ${PGSSLMODE:-} in '' | allow | prefer) export PGSSLMODE=verify-ca ;; esac
fi
unset PASSWORDS AUTHORITY_1 AUTHORITY_2 AUTHORITY_3
exec "$@"
`

// Client returns a command that runs argv with libpq's variables for the database, and the variables that it needs.
func (d Database) Client(argv []string) (command []string, env map[string]string) {
	env = maps.Clone(d.env)
	for _, name := range []string{"PGPASSWORD", "STEM", "OWN_SERVER"} {
		delete(env, name)
	}
	escape := strings.NewReplacer(`\`, `\\`, ":", `\:`).Replace
	for host := range strings.SplitSeq(cmp.Or(d.login["host"], d.login["hostaddr"]), ",") {
		env["PASSWORDS"] += escape(host) + ":*:*:" + escape(d.login["user"]) + ":" + escape(d.login["password"]) + "\n"
	}
	return slices.Concat([]string{"/bin/sh", "-ec", clientScript, ClientName}, argv), env
}
