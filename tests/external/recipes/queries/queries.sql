-- name: CountEvent :exec
INSERT INTO counters (id, events) VALUES ($1, 1) ON CONFLICT (id) DO UPDATE SET events = counters.events + 1;

-- name: AddCounter :exec
INSERT INTO counters (id, events) VALUES ($1, 1);

-- name: Increment :execrows
UPDATE counters SET events = events + 1 WHERE id = $1;

-- name: IncrementWithResult :execresult
UPDATE counters SET events = events + 1 WHERE id = $1;

-- name: IncrementAndGet :one
UPDATE counters SET events = events + 1 WHERE id = $1 RETURNING events;
