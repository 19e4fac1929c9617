#!/bin/sh
# Starts PostgreSQL as blog-db/live, stores its URL as the secret DATABASE_URL of blog/live, and takes its first backup.
#
#   install.sh [FILE]   FILE has RESTIC_PASSWORD, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, for the backups
#
# Repeat it after a failure, after a change of the files beside it, and to take the image's security updates.
# It backs up a running server before it replaces it, and never changes a password that the fleet has.
exec forgeyard recipe install --dir "$(dirname "$0")" --app blog/live "$@"
