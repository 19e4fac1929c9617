#!/bin/sh
# Starts PostgreSQL as {{.Environment}}, stores its URL as the secret DATABASE_URL of {{.Application}}, and takes its first backup.
{{template "install" .}}
