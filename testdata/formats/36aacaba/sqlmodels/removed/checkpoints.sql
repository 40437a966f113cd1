CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:3788/P:3788,at C:3788/P:3788,40436021-095a-576d-9e0d-1066810707d6,95b75069-9186-4aa3-b4e7-fefe8c48eb7c,ms=1799433693991,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/failed', 'after 0,at 0,40436021-095a-576d-9e0d-1066810707d6', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:3788/P:3788', '', 117927686567937523, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/failed', 'after 0', '', 0, 0);
