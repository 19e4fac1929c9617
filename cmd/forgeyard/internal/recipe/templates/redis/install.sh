#!/bin/sh
# Starts Redis as {{.Environment}}, and restarts {{.Application}} with the host name redis and the secret REDIS_URL.
{{template "install" .}}
