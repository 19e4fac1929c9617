# stop UNIT
systemctl stop "$1"
