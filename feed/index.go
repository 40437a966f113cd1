package feed

import "context"

// Index is the external index that a feed keeps up to date. D is the type of its documents.
//
// The methods must be idempotent, because the feed retries a failed call, even after a restart, and the call may
// already have taken effect if only its reply was lost. Write may be called concurrently for two generations.
type Index[D any] interface {
	// Generations returns the number of the generation that serves searches, or 0 if there is none, and the numbers of
	// all other existing generations.
	Generations(ctx context.Context) (live int, others []int, err error)
	// Create creates an empty generation, replacing any existing one with the same number.
	Create(ctx context.Context, generation int) error
	// Write stores documents in a generation, in order, replacing those with the same IDs. If the generation no longer
	// exists, Write must fail rather than create it. If the index is unreachable, the error should wrap
	// [listener.ErrStoreUnavailable], so that the feed retries instead of skipping documents.
	Write(ctx context.Context, generation int, documents []D) error
	// Switch directs searches to a generation. It does not delete the previous one. The live generation gets no
	// documents until Switch returns, and ctx has no deadline for that, so give a call that can hang a timeout.
	Switch(ctx context.Context, generation int) error
	// Delete deletes a generation. It returns nil if the generation does not exist.
	Delete(ctx context.Context, generation int) error
}

// manager has the methods of Index that do not depend on the type of the documents.
type manager interface {
	Generations(ctx context.Context) (live int, others []int, err error)
	Create(ctx context.Context, generation int) error
	Switch(ctx context.Context, generation int) error
	Delete(ctx context.Context, generation int) error
}
