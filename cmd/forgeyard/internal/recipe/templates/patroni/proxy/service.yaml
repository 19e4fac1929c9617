# How HAProxy runs. It uses Debian's package, which install.sh puts on each machine; install it yourself on any other host.

run: [/usr/sbin/haproxy, -db, -f, haproxy.cfg]
protocol: tcp

# A new version closes the connections of the old one after this time, and the applications connect again.
drain: 10s

tasks:
  # A failure of this task reaches your chat.
  certificate: {run: [bash, check-certificate.sh], cron: "40 8 * * *", timeout: 2m}
