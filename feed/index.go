package feed

import "context"

// Index is the external index that a feed keeps up to date. D is the type of its documents.
//
// The methods must be idempotent, because the feed retries a failed call, even after a restart, and the call may
// already have taken effect if only its reply was lost. Write may be called concurrently for two generations.
//
// For an index called "articles" in Elasticsearch or OpenSearch:
//
//   - Generations lists the indexes "articles-*", and finds the one with the alias "articles".
//   - Create creates an index such as "articles-2", after deleting it if it exists.
//   - Write sends a _bulk request, and checks the result of each document. The status 429 or 503 is an outage, also for
//     a single document. Disable action.auto_create_index, so that Write fails if the index is lost.
//   - Switch refreshes the new index, and then moves the alias in a single _aliases request.
//   - Delete deletes the index.
type Index[D any] interface {
	// Generations returns the number of the generation that serves searches, or 0 if there is none, and the numbers of
	// all other existing generations.
	Generations(ctx context.Context) (live int, others []int, err error)
	// Create creates an empty generation, replacing any existing one with the same number.
	Create(ctx context.Context, generation int) error
	// Write stores documents in a generation, in order, replacing those with the same IDs. If the generation no longer
	// exists, Write must fail rather than create it. Every error that is not a document's fault, as when the index is
	// unreachable or overloaded, must wrap [listener.ErrStoreUnavailable], so that the feed retries instead of skipping
	// documents.
	Write(ctx context.Context, generation int, documents []D) error
	// Switch directs searches to a generation. It does not delete the previous one. The live generation gets no
	// documents until Switch returns, and ctx has no deadline for that, so give a call that can hang a timeout.
	Switch(ctx context.Context, generation int) error
	// Delete deletes a generation. It returns nil if the generation does not exist.
	Delete(ctx context.Context, generation int) error
}

// manager is the part of Index that does not depend on the document type, so that Feed need not be generic.
type manager interface {
	Generations(ctx context.Context) (live int, others []int, err error)
	Create(ctx context.Context, generation int) error
	Switch(ctx context.Context, generation int) error
	Delete(ctx context.Context, generation int) error
}
