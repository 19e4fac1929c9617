# ready ADDRESS PORT PATH: prints the proxy's answer to a load balancer's check, or nothing if the port is closed.
# It asks on the machine itself, because a firewall may admit only the balancer. Not every machine has curl.
timeout 5 bash -c 'exec 3<>"/dev/tcp/$0/$1" && printf "GET %s HTTP/1.0\r\n\r\n" "$2" >&3 && head -c 4096 <&3' "$@" 2>/dev/null || true
