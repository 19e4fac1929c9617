# stage DIGEST: stores standard input as an image, and tries it without changing what runs.
image=$home/images/$1
mkdir -p "$home/images"
chmod 755 "$home/images"
cat >"$image.new"
[ "$(sha256sum <"$image.new" | cut -d ' ' -f 1)" = "$1" ] || { echo "the image was damaged on its way" >&2; exit 1; }
chmod 755 "$image.new"
sync "$image.new"
if [ -e "$image" ]; then rm "$image.new"; else mv "$image.new" "$image"; fi
try() { "$@" >"$image.out" 2>&1 || { echo "the image does not run here: $(cat "$image.out")" >&2; rm -f "$image.out"; exit 1; }; rm "$image.out"; }
# SELinux keeps systemd from passing a pipe of this login to a unit, so the unit writes to a file of its own user.
check() { # BINARY
	systemd-run --quiet --wait --collect -p User=forgeyard -p EnvironmentFile=-/etc/forgeyard/environment \
		/bin/sh -c 'exec "$0" config check /etc/forgeyard/forgeyard.ron >/var/lib/forgeyard/config-check.out 2>&1' "$1" </dev/null && checked=0 || checked=$?
	runuser -u forgeyard -- sh -c 'cat "$0" && rm "$0"' /var/lib/forgeyard/config-check.out </dev/null || true
	return $checked
}
if [ -z "${DESTDIR:-}" ] && [ -e /etc/systemd/system/forgeyard.service ]; then
	try check "$image"
else
	try "$image" version
fi
