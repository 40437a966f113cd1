CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:4318/P:4318 with epoch 1005,at C:4318/P:4318,67b8db6c-4e9f-40e7-a758-55d0ac3d78d6,ms=1799433688684,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:4318/P:4318 with epoch 1005,at C:4318/P:4318,67b8db6c-4e9f-40e7-a758-55d0ac3d78d6,ms=1799433688684,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:4318/P:4318 with epoch 1005,at C:4318/P:4318,67b8db6c-4e9f-40e7-a758-55d0ac3d78d6,ms=1799433688684,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:4318/P:4318 with epoch 1005,at C:4318/P:4318,67b8db6c-4e9f-40e7-a758-55d0ac3d78d6,ms=1799433688684,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 1004-1005 (in use: do not clear), default key', '', 117927686221930375, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 8 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:4318/P:4318 with epoch 1005', '', 117927686223352235, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:4318/P:4318 with epoch 1005', '', 117927686223346048, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:4318/P:4318 with epoch 1005', '', 117927686223359660, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:4318/P:4318 with epoch 1005', '', 117927686223417979, 0);
