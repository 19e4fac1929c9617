# reboot [later]: reboots the machine. With "later" it does so after a few seconds, so that a command that runs there can exit first.
if [ "${1:-}" = later ]; then
	systemd-run --quiet --on-active=3s --timer-property=AccuracySec=100ms systemctl reboot
else
	systemctl reboot
fi
