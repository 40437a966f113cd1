# CONTRIBUTING.md explains these targets.
.PHONY: test check full lint fmt generate

test: # the tests that need only Go
	go test -p 4 ./...
	go test -p 4 ./tests/external/sqltest ./chief/... ./plugin/otel/... ./listener/pgxstore/... ./atomicstore/atomicgrpc/...

check: # the fast lane, which every change must pass
	.ci/run

full: # the full lane
	.ci/run full

lint:
	.ci/run lint

fmt:
	"$$(go tool -C internal/tools -n golangci-lint)" fmt

generate: # the code for .proto files
	go generate work
