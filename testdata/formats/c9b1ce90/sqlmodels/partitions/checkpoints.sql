CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear), default key,at C:2852/P:2852,d9f4bd07-ec8a-48af-bc9f-f2d33d438a94,ms=1798729004075', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,8e8cef86-1ef8-4bdb-a9d4-d2243afde0cf,ms=1798729004377', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,8e8cef86-1ef8-4bdb-a9d4-d2243afde0cf,ms=1798729004377', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,8e8cef86-1ef8-4bdb-a9d4-d2243afde0cf,ms=1798729004377', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:3268/P:3268 with epoch 3,at C:3268/P:3268,a0ebedca-775c-4d4b-9c0d-096a34129ec6,ms=1798729004170', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117881504032246156, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 4 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:5348/P:5348 with epoch 3', '', 117881504041052585, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:5348/P:5348 with epoch 3', '', 117881504039530385, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:5348/P:5348 with epoch 3', '', 117881504043591762, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:3268/P:3268 with epoch 3', '', 117881504042569887, 0);
