module github.com/goeventstore/eventstore/bench

go 1.25.0

require (
	github.com/goeventstore/eventstore v0.0.0
	github.com/goeventstore/eventstore/bench/contend v0.0.0
	github.com/google/uuid v1.6.0
	github.com/stretchr/testify v1.12.1
	google.golang.org/protobuf v1.36.12
)

require (
	github.com/cenkalti/backoff/v4 v4.3.0 // indirect
	go.etcd.io/bbolt v1.5.0 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
	golang.org/x/sys v0.45.0 // indirect
)

replace (
	github.com/goeventstore/eventstore => ../
	github.com/goeventstore/eventstore/bench/contend => ./contend
)
