#!/usr/bin/env bash
# To renew the certificate, delete secrets/server.pem, repeat the following command, and run install.sh update:
#
#   forgeyard recipe patroni --name shop --address 10.0.0.1,10.0.0.2,10.0.0.3 --label env=production,eu --dumps s3:https://s3.example.org/backups/dumps
