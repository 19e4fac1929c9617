#!/bin/sh
# Asks for the database's URL, takes its first backup as {{.Environment}}, and adds that to the uses of {{.Application}}.
#
#   install.sh [FILE]   FILE has RESTIC_PASSWORD, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and may have DATABASE_URL
#
# Repeat it after a failure, or after a change of the files beside it.
exec forgeyard recipe install --dir "$(dirname "$0")" --app {{.Application}} "$@"
