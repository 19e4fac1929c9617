# The settings of Patroni and PostgreSQL. setup.sh fills in the address and the passwords, and writes /etc/patroni/config.yml.

scope: "{{.Name}}"
name: "@ADDRESS@"

# HAProxy asks this API which server is the primary. Only requests that change something need the password.
restapi:
  listen: "@ADDRESS@:8008"
  authentication: {username: patroni, password: "@API_PASSWORD@"}

etcd3:
  hosts: "{{.Servers "" ":2379"}}"
  protocol: https
  cacert: /etc/patroni/ca.crt
  cert: /etc/patroni/server.pem
  key: /etc/patroni/server.pem

# This section is read only when the cluster is created. Afterwards, change what is under dcs with patronictl edit-config.
bootstrap:
  initdb:
    - data-checksums
    # These are the settings of the postgres image, so a database that is copied from there sorts as before.
    - encoding: UTF8
    - locale: en_US.UTF-8
  dcs:
    # A commit waits for one standby, so a failover loses no acknowledged row. Without any standby, writes wait.
    synchronous_mode: quorum
    synchronous_mode_strict: true

    # The primary keeps serving while etcd is down, as long as it reaches all standbys.
    failsafe_mode: true

    # Permanent replication slots keep the WAL that a machine misses while it is off, so that it catches up by itself.
    slots:
{{- range .Addresses}}
      "{{replace . "." "_"}}": {type: physical}
{{- end}}
    # They replace the slots that Patroni would keep for half an hour and then drop.
    member_slots_ttl: 0

    postgresql:
      use_pg_rewind: true
      parameters:
        max_connections: 200
{{- if .ChecksClients}}
        # This ends a statement whose client has gone, such as that of an aborted migration, and releases its locks.
        client_connection_check_interval: 2s
{{- end}}
        # Each machine needs this much free space for the slots. A standby that has missed more needs patronictl reinit.
        max_slot_wal_keep_size: 5GB

postgresql:
  # The port 5432 belongs to HAProxy, and to the server that Debian's package creates.
  listen: "@ADDRESS@:5440"
  data_dir: /var/lib/postgresql/{{.Name}}
  bin_dir: /usr/lib/postgresql/17/bin
  authentication:
    superuser: {username: postgres, password: "@SUPERUSER_PASSWORD@"}
    replication: {username: replicator, password: "@REPLICATION_PASSWORD@"}
  parameters:
    ssl: true
    ssl_cert_file: /etc/patroni/server.pem
    ssl_key_file: /etc/patroni/server.pem
  pg_hba:
    - local all postgres peer
    - hostssl all,replication postgres,replicator,forgeyard_owner,forgeyard_app all scram-sha-256
    # Applications speak without TLS to the HAProxy of their host, which adds it. libpq refuses SCRAM on such a connection,
    # so these roles send their password inside HAProxy's TLS. It is still stored as a SCRAM hash.
    - hostssl all all all password
