run: [/usr/sbin/haproxy, -db, -f, haproxy.cfg]
protocol: tcp
