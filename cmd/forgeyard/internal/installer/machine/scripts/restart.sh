# restart UNIT
systemctl reset-failed "$1" 2>/dev/null || true
systemctl restart "$1"
