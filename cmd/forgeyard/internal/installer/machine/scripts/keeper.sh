# keeper [replace]: prints current if the keeper runs the image that units start, and unable if one of the two binaries
# cannot hand services over. Otherwise it prints behind, and with "replace" asks the keeper to execute that image.
pid=$(systemctl show --property MainPID forgeyard-keeper.service | sed -n 's/^MainPID=//p')
able() { FORGEYARD_ASK_ESTATE=1 "$1" --help 2>/dev/null | grep -q '^estate-'; }
if [ "${pid:-0}" = 0 ] || [ "/proc/$pid/exe" -ef "$home/current" ]; then
	echo current
elif [ $# = 0 ]; then
	echo behind
elif able "/proc/$pid/exe" && able "$home/current"; then
	kill -USR2 "$pid"
	echo behind
else
	echo unable
fi
