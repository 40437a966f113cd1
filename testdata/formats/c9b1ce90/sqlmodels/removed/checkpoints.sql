CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:3788/P:3788,at C:3788/P:3788,40436021-095a-576d-9e0d-1066810707d6,2b3844af-b8ee-490b-aae2-1c6a7372c480,ms=1798729024630', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/failed', 'after 0,at 0,40436021-095a-576d-9e0d-1066810707d6', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:3788/P:3788', '', 117881505352166296, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/failed', 'after 0', '', 0, 0);
