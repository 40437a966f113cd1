CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:2124/P:2124,at C:2124/P:2124,2db1bbf7-1db6-4769-a981-0a67791db2c7,ms=1798797731652', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:2124/P:2124', 'old-0 (lease of 1s)', 117886008147565855, 1798797734762);
