# How PostgreSQL runs. After a change, repeat install.sh, which restarts the server.

# Keep the distribution in the tag, because another one may sort text differently, which damages indexes.
# This is the version of Debian 13, so the data can move to Patroni later. Another major version cannot read these files,
# and from 18 on the volume data belongs at /var/lib/postgresql. To upgrade, change this file, and run these commands in its folder:
#   forgeyard ship {{.Environment}} --service service.yaml --no-deploy --commit none --version VERSION
#   forgeyard env stop {{.Application}} --wait && forgeyard env backup {{.Environment}} && forgeyard env restore {{.Environment}} --version VERSION
#   forgeyard env deploy {{.Application}} --wait
image: postgres:17-trixie
protocol: tcp
port: 5432

# The server ends a statement whose client has gone, such as that of an aborted migration, and releases its locks.
# It logs each statement that takes over a second, without its parameters.
args: [postgres, -c, client_connection_check_interval=2s,
  -c, log_min_duration_statement=1s, -c, log_parameter_max_length=0]

volumes:
  data: /var/lib/postgresql/data
  socket: /var/run/postgresql   # lets tasks and env exec connect without a password
  dumps: /dumps

secrets: [POSTGRES_PASSWORD]

# The time for a clean shutdown.
drain: 90s

# A backup holds a dump of every database and of the roles, and a restore loads it into a new server.
backup: postgres
