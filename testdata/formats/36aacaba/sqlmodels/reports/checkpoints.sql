CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:2124/P:2124,at C:2124/P:2124,5461f170-ec4f-4935-a937-848b5d79bc42,ms=1799433688840,where=cNhkiEn1k', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:2124/P:2124', 'old-0 (lease of 1s)', 117927686233738607, 1799433691883);
