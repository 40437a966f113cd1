// The recordings are a module of their own, so that "go get" does not download them with the client.
module recordings

go 1.25.0
