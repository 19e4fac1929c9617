# How Redis runs. After a change, repeat install.sh, which restarts the server. To use its command line:
#   forgeyard env exec -it queue/live -- redis-cli -s /data/redis.sock

image: redis:8
protocol: tcp
port: 6379

volumes:
  data: /data
  dumps: /dumps

# This is the password. redis-cli reads it from the variable of this name.
secrets: [REDISCLI_AUTH]

# Redis runs as the user redis, and reads its configuration from standard input, so that ps does not show the password.
# It appends each write to a file, which it syncs every second. It evicts no key, because a key may be a worker's job.
# A restore brings back only the dump. Redis would ignore that beside its append-only file, so the dump becomes that file.
run: |
  [ -e /data/appendonlydir ] || [ ! -e /dumps/dump.rdb ] || cp /dumps/dump.rdb /data/appendonly.aof
  chown -R redis /data
  exec /usr/bin/setpriv --reuid redis --regid redis --clear-groups redis-server - <<END
  requirepass "$REDISCLI_AUTH"
  dir /data
  unixsocket /data/redis.sock
  appendonly yes
  save ""
  maxmemory-policy noeviction
  repl-diskless-sync-delay 0
  END

# If environment.yaml has a backup, restic copies a dump, which Redis writes while it serves. load waits until Redis has read it.
backup:
  dump: redis-cli -s /data/redis.sock --rdb /dumps/dump.rdb
  load: until [ "$(redis-cli -s /data/redis.sock ping)" = PONG ]; do sleep 1; done
  volumes: [dumps]
