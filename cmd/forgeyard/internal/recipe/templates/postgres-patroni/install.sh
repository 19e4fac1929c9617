#!/bin/sh
# Creates a role and its database in the fleet's Patroni, stores their URL as the secret DATABASE_URL of {{.Application}},
# and takes the first backup as {{.Environment}}. The first run needs the fleet's folder, and a machine of the private network.
#
#   install.sh [FILE]   FILE has RESTIC_PASSWORD, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, for the backups
#
# Repeat it after a failure, or after a change of the files beside it.
exec forgeyard recipe install --patroni --dir "$(dirname "$0")" --app {{.Application}} "$@"
