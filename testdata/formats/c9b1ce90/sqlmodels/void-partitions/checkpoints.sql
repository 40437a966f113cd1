CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,26bf21b8-1f96-4a00-a40c-128b4043c654,ms=1798729013913', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,26bf21b8-1f96-4a00-a40c-128b4043c654,ms=1798729013913', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,26bf21b8-1f96-4a00-a40c-128b4043c654,ms=1798729013913', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,26bf21b8-1f96-4a00-a40c-128b4043c654,ms=1798729013913', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 6-7 (in use: do not clear), default key', '', 117881504649921837, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 15 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:4318/P:4318 with epoch 7', '', 117881504660487145, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:4318/P:4318 with epoch 7', '', 117881504660495741, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:4318/P:4318 with epoch 7', '', 117881504663977510, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:4318/P:4318 with epoch 7', '', 117881504663944773, 0);
