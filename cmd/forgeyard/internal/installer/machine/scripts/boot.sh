# boot: prints what identifies this boot, whether the machine is shutting down, and which programs forbid a shutdown.
# A system container shares the boot id of its kernel, so the start time of its first process is part of the identity.
echo "boot $(cat /proc/sys/kernel/random/boot_id)/$(sed 's/.*) //' /proc/1/stat | cut -d ' ' -f 20)"
[ "$(systemctl is-system-running 2>/dev/null)" != stopping ] || echo stopping
systemd-inhibit --list --no-legend --no-pager 2>/dev/null | awk '$NF == "block" && /shutdown/ { print "inhibitor " $1 }'
