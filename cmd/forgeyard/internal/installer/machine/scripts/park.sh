# park on|off: on stops the daemon, and keeps a boot from starting it. off, or an installation, undoes that.
if [ "$1" = on ]; then
	systemctl disable --quiet --now forgeyard.service
	sync
else
	systemctl enable --quiet --now forgeyard.service
fi
