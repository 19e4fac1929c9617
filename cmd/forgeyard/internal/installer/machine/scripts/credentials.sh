# credentials: prints the paths at which an operator has put secrets or logins at registries for this host's services. It changes nothing.
root=${DESTDIR:-}
secrets=/var/lib/forgeyard-host/secrets
logins=/root/.docker/config.json
[ -z "$(find -L "$root$secrets" -type f -print -quit 2>/dev/null)" ] || echo "credentials $secrets"
! grep -qsE '"(auth|credsStore|credHelpers)"' "$root$logins" || echo "credentials $logins"
