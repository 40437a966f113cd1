# Real servers for the conformance suite. Start one at a time. Each server has its own profile, and all of them use the
# ports 1113 (TCP) and 2113 (HTTP) on 127.0.0.1. Their databases end with their containers.
#
#   docker compose --profile 4.1.4 up --detach
#   GOEVENTSTORE_TEST_TCP=tcp://admin:changeit@127.0.0.1:1113 GOEVENTSTORE_TEST_HTTP=http://127.0.0.1:2113 \
#     go test -count=1 ./tests/conformance
#   docker compose --profile 4.1.4 down
#
# Servers from 20.10 on have HTTPS, with a certificate that the service "certificates" makes. There:
#   GOEVENTSTORE_TEST_HTTP='https://127.0.0.1:2113?tlsInsecureSkipVerify=true'
#
# From 24.2 on, servers support TCP only with a plugin. So 24.10 and later are tested over gRPC:
#   GOEVENTSTORE_TEST_TCP='kurrentdb://admin:changeit@127.0.0.1:2113?tlsVerifyCert=false'
#
# A server does not start when it finds a variable EVENTSTORE_... or KURRENTDB_... that it does not know.
#
# NOT TESTED: this file was written without a Docker engine. The tags and variables are from the sources of the images
# (EventStore/eventstore-docker, tags 3.9.3 and 4.1.4), from the documentation of the servers, and from the files of
# other projects.

# Variables for all servers with TCP. Servers up to 5.0 need no others: they accept TCP and have users and rights.
x-environment: &environment
  EVENTSTORE_MEM_DB: "true"
  EVENTSTORE_RUN_PROJECTIONS: All
  EVENTSTORE_START_STANDARD_PROJECTIONS: "true" # $ce-, $et- and the others

x-environment-old: &old
  <<: *environment
  EVENTSTORE_GOSSIP_ON_SINGLE_NODE: "true" # without it a request for gossip gets no reply
  EVENTSTORE_EXT_IP_ADVERTISE_AS: 127.0.0.1

# Additional variables for servers from 20.6 on. By default these do not accept TCP. The tests read and write plain
# frames, so TCP is without TLS. Users and rights exist only with certificates.
x-environment-secure: &secure
  <<: *environment
  EVENTSTORE_CERTIFICATE_FILE: /certificates/node/node.crt
  EVENTSTORE_CERTIFICATE_PRIVATE_KEY_FILE: /certificates/node/node.key
  EVENTSTORE_TRUSTED_ROOT_CERTIFICATES_PATH: /certificates/ca
  EVENTSTORE_ENABLE_EXTERNAL_TCP: "true"
  EVENTSTORE_DISABLE_EXTERNAL_TCP_TLS: "true"
  EVENTSTORE_ENABLE_ATOM_PUB_OVER_HTTP: "true" # streams over HTTP
  EVENTSTORE_ADVERTISE_HOST_TO_CLIENT_AS: 127.0.0.1

# From 23.10 on, requests without credentials are refused by default.
x-environment-anonymous: &anonymous
  <<: *secure
  EVENTSTORE_ALLOW_ANONYMOUS_STREAM_ACCESS: "true"
  EVENTSTORE_ALLOW_ANONYMOUS_ENDPOINT_ACCESS: "true"

# 24.10 has no options for TCP. Its database is on disk, because a scavenge in memory gets no reply over gRPC. Streams
# over HTTP are off, as they are by default.
x-environment-grpc: &grpc
  EVENTSTORE_RUN_PROJECTIONS: All
  EVENTSTORE_START_STANDARD_PROJECTIONS: "true"
  EVENTSTORE_CERTIFICATE_FILE: /certificates/node/node.crt
  EVENTSTORE_CERTIFICATE_PRIVATE_KEY_FILE: /certificates/node/node.key
  EVENTSTORE_TRUSTED_ROOT_CERTIFICATES_PATH: /certificates/ca
  EVENTSTORE_ADVERTISE_HOST_TO_CLIENT_AS: 127.0.0.1
  EVENTSTORE_ALLOW_ANONYMOUS_STREAM_ACCESS: "true"
  EVENTSTORE_ALLOW_ANONYMOUS_ENDPOINT_ACCESS: "true"

# The same settings with the prefix of KurrentDB.
x-environment-kurrentdb: &kurrentdb
  KURRENTDB_RUN_PROJECTIONS: All
  KURRENTDB_START_STANDARD_PROJECTIONS: "true"
  KURRENTDB_CERTIFICATE_FILE: /certificates/node/node.crt
  KURRENTDB_CERTIFICATE_PRIVATE_KEY_FILE: /certificates/node/node.key
  KURRENTDB_TRUSTED_ROOT_CERTIFICATES_PATH: /certificates/ca
  KURRENTDB_ADVERTISE_HOST_TO_CLIENT_AS: 127.0.0.1
  KURRENTDB_ALLOW_ANONYMOUS_STREAM_ACCESS: "true"
  KURRENTDB_ALLOW_ANONYMOUS_ENDPOINT_ACCESS: "true"

x-server: &server
  ports:
    - "127.0.0.1:1113:1113"
    - "127.0.0.1:2113:2113"
  ulimits:
    nofile: 65536

x-server-secure: &server-secure
  <<: *server
  volumes: ["certificates:/certificates:ro"]
  depends_on:
    certificates:
      condition: service_completed_successfully

volumes:
  certificates:

services:
  # There is no image for 3.9.4.
  eventstore-3.9.3:
    <<: *server
    profiles: ["3.9.3"]
    image: eventstore/eventstore:release-3.9.3
    environment: *old

  eventstore-4.1.4:
    <<: *server
    profiles: ["4.1.4"]
    image: eventstore/eventstore:release-4.1.4
    environment: *old

  eventstore-5.0.11:
    <<: *server
    profiles: ["5.0.11"]
    image: eventstore/eventstore:release-5.0.11
    environment: *old

  eventstore-20.10:
    <<: *server-secure
    profiles: ["20.10"]
    image: eventstore/eventstore:20.10.2-buster-slim
    environment: *secure

  eventstore-21.10:
    <<: *server-secure
    profiles: ["21.10"]
    image: eventstore/eventstore:21.10.11-buster-slim
    environment: *secure

  eventstore-22.10:
    <<: *server-secure
    profiles: ["22.10"]
    image: eventstore/eventstore:22.10.5-bookworm-slim
    environment: *secure

  eventstore-23.10:
    <<: *server-secure
    profiles: ["23.10"]
    image: eventstore/eventstore:23.10.1-bookworm-slim
    environment: *anonymous

  eventstore-24.10:
    <<: *server-secure
    profiles: ["24.10"]
    image: eventstore/eventstore:24.10.4-jammy
    environment: *grpc

  eventstore-25.1:
    <<: *server-secure
    profiles: ["25.1"]
    image: kurrentplatform/kurrentdb:25.1.4
    environment: *kurrentdb

  eventstore-26.0:
    <<: *server-secure
    profiles: ["26.0"]
    image: kurrentplatform/kurrentdb:26.0.3
    environment: *kurrentdb

  eventstore-26.1:
    <<: *server-secure
    profiles: ["26.1"]
    image: kurrentplatform/kurrentdb:26.1.2
    environment: *kurrentdb

  eventstore-26.2:
    <<: *server-secure
    profiles: ["26.2"]
    image: kurrentplatform/kurrentdb:26.2.3
    environment: *kurrentdb

  certificates: # makes a certificate that is valid for 127.0.0.1, unless the volume has one
    profiles: ["20.10", "21.10", "22.10", "23.10", "24.10", "25.1", "26.0", "26.1", "26.2"]
    image: eventstore/es-gencert-cli:1.0.2
    user: root
    entrypoint: bash
    command:
      - -c
      - |
        [ -e /certificates/node/node.crt ] && exit
        es-gencert-cli create-ca -out /certificates/ca &&
          es-gencert-cli create-node -ca-certificate /certificates/ca/ca.crt -ca-key /certificates/ca/ca.key \
            -out /certificates/node -ip-addresses 127.0.0.1 -dns-names localhost &&
          chmod -R a+rX /certificates
    volumes: ["certificates:/certificates"]
