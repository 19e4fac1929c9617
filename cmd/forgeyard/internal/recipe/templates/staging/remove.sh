#!/bin/sh
# Stops and deletes {{.Application.Name}} and the copies that it uses, with their secrets. refill.sh creates them again.
exec forgeyard recipe remove {{.Application.Name}} --dir "$(dirname "$0")" "$@"
