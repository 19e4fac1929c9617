# knock PROTOCOL/HOST/PORT...: prints "answers", "refuses", "unknown" or "silent" before each. It changes nothing.
# A port on which nothing listens yet refuses, unless a firewall drops the packet.
export LC_ALL=C
tcp='exec 3<>"/dev/$0"'
# A daemon answers this packet of an unknown version of QUIC with the versions that it has.
udp='exec 3<>"/dev/$0" || exit
	for _ in 1 2 3 4; do
		printf "\xc0\x1a\x2a\x3a\x4a\x08AAAAAAAA\x08BBBBBBBB%1200s" "" >&3 || exit
		read -r -t 1 -N 1 <&3 && exit
		[ $? -gt 128 ] || exit 1
	done
	exit 1'
for target; do
	case $target in tcp/*) try=$tcp ;; *) try=$udp ;; esac
	if said=$(timeout 5 bash -c "$try" "$target" 2>&1); then
		echo "answers $target"
	else
		case $said in
		*refused*) echo "refuses $target" ;;
		*'not known'* | *'name resolution'* | *'No address'*) echo "unknown $target" ;;
		*) echo "silent $target" ;;
		esac
	fi &
done
wait
