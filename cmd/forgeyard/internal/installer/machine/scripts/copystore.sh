# copystore: copies the artifact store as the daemon's user. The request, with the bucket's keys, is on standard input.
cd /var/lib/forgeyard
exec runuser -u forgeyard -- "$home/current" fleet copy-store
