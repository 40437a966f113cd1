readSideId: bank
protocol: http
host: reader
port: 50053
useTls: true
autoStart: false
timeout: 7000
failurePolicy: REPLAY_SKIP
---
# Without "enabled", the same id would be an error.
readSideId: bank
host: reader
port: 50054
enabled: false
