#!/bin/sh
# Creates {{.Application.Name}}, a private copy of {{.Application.Original.Name}}, or replaces its data and its version.
# Repeat it after a failure, or after a change of the files beside it. It changes only environments that are marked with copy_of.
#
#   --with-redis            also copies Redis, with production's waiting jobs; otherwise the copy's Redis is emptied
#   --share NAME,NAME       passes production's values of these secrets; after removing a name, give the copy another value
#   --original-domain NAME  refuses a fleet in which {{.Application.Original.Name}} does not have this domain
exec forgeyard recipe refill {{.Application.Name}} --dir "$(dirname "$0")"
{{- with .Shared}} --share {{join . ","}}{{end}}{{with .OriginalDomain}} --original-domain {{shell .}}{{end}} "$@"
