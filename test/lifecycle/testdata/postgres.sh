#!/usr/bin/env bash
# Starts a host's PostgreSQL as db.example.org, with TLS and passwords.
set -euo pipefail
cd /etc/postgresql
runuser -u postgres -- openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=db \
	-addext subjectAltName=DNS:db.example.org -keyout key.pem -out cert.pem
cd ./*/main
cat >conf.d/test.conf <<EOF
listen_addresses = '*'
port = 5432
ssl = on
ssl_cert_file = '/etc/postgresql/cert.pem'
ssl_key_file = '/etc/postgresql/key.pem'
EOF
echo 'hostssl all all samenet scram-sha-256' >>pg_hba.conf
systemctl enable --now postgresql
