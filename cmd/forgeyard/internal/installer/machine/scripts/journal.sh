# journal UNIT: the unit's last lines.
journalctl --quiet --no-pager --lines 12 --output cat --unit "$1"
