#!/usr/bin/env bash
# Takes the first backup of the database {{.Name}} as database/production, and adds that to the uses of the application.
#
#   install.sh [FILE] [--app ENV]   FILE has RESTIC_PASSWORD, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
#                                   The application is {{.Name}}/production unless you name another.
#
# Repeat it after a failure, or after a change of the files beside it.
set -eo pipefail
here=$(dirname "$0")
. "$here/../env"

# A restore loads into a second database, and then renames both.
PGPASSWORD=$SUPERUSER_PASSWORD psql -Xq "${admin/":$SUPERUSER_PASSWORD@"/@}" -c 'ALTER ROLE "{{.Name}}" CREATEDB'
exec forgeyard recipe install --dir "$here" --app {{.Name}}/production "$@" <<<"postgres://{{.Name}}:$password@db:5432/{{.Name}}"
