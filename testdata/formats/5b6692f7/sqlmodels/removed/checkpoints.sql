CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:3788/P:3788,at C:3788/P:3788,40436021-095a-576d-9e0d-1066810707d6,f6e7f4aa-0f1b-48b4-9b24-e04749829743,ms=1798797737500', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/failed', 'after 0,at 0,40436021-095a-576d-9e0d-1066810707d6', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:3788/P:3788', '', 117886008522909239, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/failed', 'after 0', '', 0, 0);
