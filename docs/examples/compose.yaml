# Servers for tests. Keep the service that you need.
services:
  kurrentdb: # gRPC
    image: kurrentplatform/kurrentdb:26.1.2
    environment:
      KURRENTDB_INSECURE: "true"
      KURRENTDB_RUN_PROJECTIONS: All
      KURRENTDB_START_STANDARD_PROJECTIONS: "true"
    ports:
      - 127.0.0.1:2113:2113

  eventstore: # TCP, which later versions have only with a plugin
    image: eventstore/eventstore:23.10.1-bookworm-slim
    environment:
      EVENTSTORE_INSECURE: "true"
      EVENTSTORE_RUN_PROJECTIONS: All
      EVENTSTORE_START_STANDARD_PROJECTIONS: "true"
      EVENTSTORE_ENABLE_EXTERNAL_TCP: "true"
    ports:
      - 127.0.0.1:1113:1113
      - 127.0.0.1:2114:2113
