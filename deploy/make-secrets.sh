#!/bin/sh
# Creates the secrets of the cluster on the first start. Later starts change nothing.
#
#   $1, for the nodes:  cluster-secret  by which the nodes authenticate each other
#                       amqp-url        the broker's URL, with its user's password
#   $2, for the broker: rabbitmq.conf   its settings, with the same user and password
#
# $3 is the broker's host and port. Each file is created atomically; the nodes' amqp-url is the last one.
set -eu

nodes=$1
broker=$2
address=$3

random() {
    # 32 bytes in hexadecimal, which needs no quoting in a URL or a settings file.
    digits=$(od -v -A n -N 32 -t x1 /dev/urandom | tr -d ' \n')
    if [ "${#digits}" != 64 ]; then
        echo "no secrets were made: od could not read /dev/urandom" >&2
        exit 1
    fi
    printf %s "$digits"
}

put() {
    cat >"$1.new"
    chmod "$2" "$1.new"
    mv "$1.new" "$1"
}

if [ -s "$nodes/amqp-url" ]; then
    echo "the secrets are there"
    exit 0
fi

password=$(random)
secret=$(random)
printf %s "$secret" | put "$nodes/cluster-secret" 0400
put "$broker/rabbitmq.conf" 0444 <<END
# Created on the first start. The broker creates this user only if its data directory is empty.
default_user = headcount
default_pass = $password

# Queues grow while a counter is away. Publishing stops before the disk is full, not after.
disk_free_limit.absolute = 1GB
END
echo "amqp://headcount:$password@$address/%2f" | put "$nodes/amqp-url" 0400
echo "made the secrets"
