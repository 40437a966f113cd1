CREATE TABLE counters (id text PRIMARY KEY, events bigint NOT NULL);
