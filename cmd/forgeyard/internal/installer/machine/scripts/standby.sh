# standby on|off: on stops the daemon, and keeps both a boot and systemctl from starting it. off undoes that.
file=${DESTDIR:-}/etc/systemd/system/forgeyard.service.d/standby.conf
if [ "$1" = on ]; then
	mkdir -p "${file%/*}"
	printf '# This fleet has taken its last backup. To start it again: forgeyard fleet backup --resume\n[Unit]\nRefuseManualStart=yes\n' >"$file"
	systemctl disable --quiet --now forgeyard.service
	sync
else
	rm -f "$file"
	rmdir "${file%/*}" 2>/dev/null || true
	systemctl daemon-reload
	systemctl enable --quiet --now --no-block forgeyard.service
fi
