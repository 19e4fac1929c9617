#!/bin/bash
# check-certificate.sh [DAYS]
#
# Fails if the authority's certificate, or one that a server presents, expires within DAYS. etcd and PostgreSQL share that
# certificate, and neither accepts connections once it has expired.
set -u
cd "$(dirname "$0")"
days=${1:-90} status=0 answered=false

# check NAME CERTIFICATE
check() {
	local expiry
	expiry=$(openssl x509 -noout -enddate <<<"$2" | cut -d= -f2)
	if openssl x509 -noout -checkend $((days * 86400)) <<<"$2" >/dev/null; then
		echo "the certificate of $1 is valid until $expiry"
	else
		echo "the certificate of $1 expires on $expiry; install.sh of the recipe says how to renew it"
		status=1
	fi
}

check "the authority" "$(<ca.crt)"
for address in {{join .Addresses " "}}; do
	if certificate=$(timeout 10 openssl s_client -starttls postgres -connect "$address:5440" </dev/null 2>/dev/null | openssl x509 2>/dev/null); then
		answered=true
		check "$address" "$certificate"
	else
		echo "$address does not answer" # A machine that is down has an alarm of its own.
	fi
done
$answered || status=1
exit $status
