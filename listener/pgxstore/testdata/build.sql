-- A catalog and one complete build, as pg_dump has written them. This is a sample of a stored format, so it never changes.
CREATE SCHEMA books_v1_qt4ehufi;
CREATE SCHEMA stored;
CREATE TABLE books_v1_qt4ehufi._checkpoints (
    name text NOT NULL,
    checkpoint text,
    owner text DEFAULT ''::text NOT NULL,
    token bigint DEFAULT 0 NOT NULL,
    expires bigint DEFAULT 0 NOT NULL
);
CREATE TABLE books_v1_qt4ehufi.books (
    id text NOT NULL,
    title text,
    loans integer DEFAULT 0
);
CREATE TABLE stored.read_models (
    schema text NOT NULL,
    model text NOT NULL,
    lineage text NOT NULL,
    categories text[] NOT NULL,
    shape text NOT NULL,
    partitions integer NOT NULL,
    handlers jsonb NOT NULL,
    origin text DEFAULT ''::text NOT NULL,
    is_complete boolean DEFAULT false NOT NULL,
    claimed_until timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    created timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    used timestamp with time zone DEFAULT now() NOT NULL
);
INSERT INTO books_v1_qt4ehufi._checkpoints VALUES ('$id:books_v1_qt4ehufi', 'after C:3265/P:3265,at C:3265/P:3265,518f9d6a-040c-414d-9bff-c9dfe964844b,ms=1799459662941,where=c7kIj', '', 0, 0);
INSERT INTO books_v1_qt4ehufi._checkpoints VALUES ('books_v1_qt4ehufi', 'after C:3265/P:3265', '', 117929388478721032, 0);
INSERT INTO books_v1_qt4ehufi.books VALUES ('1', 'Emma', 1);
INSERT INTO stored.read_models VALUES ('books_v1_qt4ehufi', 'books', 'books_v1_qt4ehufi', '{book}', 'v1-563e193d7ac83c8b', 0, '{"book-lost": 0, "book-shelved": 1, "book-borrowed": 1}', '168 97f68205-2768-4d13-a67a-db127d1165ba', true, '2027-01-09 01:54:28.109528+00', '2027-01-09 01:54:22.983864+00', '2027-01-09 01:54:22.977157+00');
ALTER TABLE ONLY books_v1_qt4ehufi._checkpoints
    ADD CONSTRAINT _checkpoints_pkey PRIMARY KEY (name);
ALTER TABLE ONLY books_v1_qt4ehufi.books
    ADD CONSTRAINT books_pkey PRIMARY KEY (id);
ALTER TABLE ONLY stored.read_models
    ADD CONSTRAINT read_models_pkey PRIMARY KEY (schema);
