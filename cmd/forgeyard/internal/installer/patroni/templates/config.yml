scope: "{{.Name}}"
name: "{{.Address}}"

# HAProxy asks this API which server is the primary. Only requests that change something need the password.
restapi:
  listen: "{{.Address}}:8008"
  authentication: {username: patroni, password: "{{.Secrets.API}}"}

etcd3:
  hosts: "{{join .Addresses ":2379,"}}:2379"
  protocol: https
  cacert: /etc/patroni/ca.crt
  cert: /etc/patroni/server.pem
  key: /etc/patroni/server.pem

# This section is read only when the cluster is created.
bootstrap:
  initdb:
    - data-checksums
    # These are the settings of the postgres image, so a database that is copied from there sorts as before.
    - encoding: UTF8
    - locale: en_US.UTF-8
  dcs: {{.Shared}}

postgresql:
  # The port 5432 belongs to the server that Debian's package creates, and to environments.
  listen: "{{.Address}}:5440"
  data_dir: /var/lib/postgresql/{{.Name}}
  bin_dir: /usr/lib/postgresql/17/bin
  # Otherwise a new standby waits up to five minutes for a checkpoint.
  basebackup: {checkpoint: fast}
  callbacks: {on_start: sh /etc/patroni/renew-slot.sh}
  authentication:
    superuser: {username: postgres, password: "{{.Secrets.Superuser}}"}
    replication: {username: replicator, password: "{{.Secrets.Replication}}"}
  parameters:
    ssl: true
    ssl_cert_file: /etc/patroni/server.pem
    ssl_key_file: /etc/patroni/server.pem
  pg_hba:
    - local all postgres peer
{{- if .AdmitsOnlyMembers}}
    # A replaced machine that comes back must not become a standby, and then a primary which no HAProxy knows.
{{- range .Addresses}}
    - hostssl replication replicator {{.}}/32 scram-sha-256
{{- end}}
    # A daemon stores the log in the fleet's backup.
    - hostssl replication forgeyard_owner all scram-sha-256
    - hostssl all postgres,replicator,forgeyard_owner,forgeyard_app all scram-sha-256
{{- else}}
    - hostssl all,replication postgres,replicator,forgeyard_owner,forgeyard_app all scram-sha-256
{{- end}}
    # Applications speak without TLS to the HAProxy of their host, which adds it. libpq refuses SCRAM on such a
    # connection, so these roles send their password inside HAProxy's TLS. It is still stored as a SCRAM hash.
    - hostssl all all all password
