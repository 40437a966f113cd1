-- name: CountEvent :exec
INSERT INTO counters (id, events) VALUES ($1, 1) ON CONFLICT (id) DO UPDATE SET events = counters.events + 1;
