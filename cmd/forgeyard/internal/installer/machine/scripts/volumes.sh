# volumes: prints a line for each environment of which this machine has files. It changes nothing.
cd "${DESTDIR:-}/var/lib/forgeyard-host/environments" 2>/dev/null || exit 0
for name in */*; do
	[ -z "$(find -H "$name"/volumes/* "$name/data" -mindepth 1 -maxdepth 1 ! -name lost+found -print -quit 2>/dev/null)" ] || echo "files $name"
done
