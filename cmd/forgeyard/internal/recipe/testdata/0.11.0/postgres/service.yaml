# How PostgreSQL runs. After a change, repeat install.sh, which restarts the server.

# Keep the distribution in the tag, because another one may sort text differently, which damages indexes.
# This is the version of Debian 13, so the data can move to Patroni later. Another major version cannot read these files,
# and from 18 on the volume data belongs at /var/lib/postgresql. To upgrade, change this file, and run these commands in its folder:
#   forgeyard ship blog-db/live --service service.yaml --no-deploy --commit none --version VERSION
#   forgeyard env stop blog/live --wait && forgeyard env backup blog-db/live && forgeyard env restore blog-db/live --version VERSION
#   forgeyard env deploy blog/live --wait
image: postgres:17-trixie
protocol: tcp
port: 5432

volumes:
  data: /var/lib/postgresql/data
  socket: /var/run/postgresql   # lets tasks and env exec connect without a password
  dumps: /dumps

secrets: [POSTGRES_PASSWORD]

# The time for a clean shutdown.
drain: 90s

# A backup holds a dump of every database and of the roles, and a restore loads it into a new server.
backup: postgres
