# How Redis runs. After a change, repeat install.sh, which restarts the server. To use its command line:
#   forgeyard env exec -it {{.Environment}} -- redis-cli -s /data/redis.sock

image: redis:8-trixie
protocol: tcp
port: 6379

volumes:
  data: /data
  dumps: /dumps

# This is the password. redis-cli reads it from the variable of this name.
secrets: [REDISCLI_AUTH]

# Redis runs as the user redis, and reads its configuration from standard input, so that ps does not show the password.
# It loads the image's modules, such as JSON and search.
# It appends each write to a file, which it syncs every second. It evicts no key, because a key may be a worker's job.
# A restore brings back that file from the journal, or else a dump. Redis would ignore a dump, so that becomes the file.
run: |
  [ -e /data/appendonlydir ] || [ -e /data/appendonly.aof ] || [ ! -e /dumps/dump.rdb ] || cp /dumps/dump.rdb /data/appendonly.aof
  chown -R redis /data
  password=$(printf %s "$REDISCLI_AUTH" | sed 's/[\\"]/\\&/g')
  modules=$(for file in /usr/local/lib/redis/modules/*.so; do [ -s "$file" ] && [ -x "$file" ] && echo "loadmodule $file"; done; true)
  exec /usr/bin/setpriv --reuid redis --regid redis --clear-groups redis-server - <<END
  requirepass "$password"
  $modules
  dir /data
  unixsocket /data/redis.sock
  appendonly yes
  save ""
  maxmemory-policy noeviction
  repl-diskless-sync-delay 0
  END

# If environment.yaml has a backup, restic copies a dump, which Redis writes while it serves. Its size may vary, as a queue's does.
backup: redis
