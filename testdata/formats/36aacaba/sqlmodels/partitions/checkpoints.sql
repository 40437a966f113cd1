CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear), default key,at C:2852/P:2852,d974777e-099b-421a-afc6-5124e34a56f0,ms=1799433686587,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,d1806a2b-c960-4db1-862e-e708c6559e76,ms=1799433686672,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,d1806a2b-c960-4db1-862e-e708c6559e76,ms=1799433686672,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,d1806a2b-c960-4db1-862e-e708c6559e76,ms=1799433686672,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:3268/P:3268 with epoch 3,at C:3268/P:3268,58706dcf-d982-4f9b-9de7-ab50496cd54f,ms=1799433686609,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117927686090278188, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 4 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:5348/P:5348 with epoch 3', '', 117927686091675393, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:5348/P:5348 with epoch 3', '', 117927686091636896, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:5348/P:5348 with epoch 3', '', 117927686092190813, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:3268/P:3268 with epoch 3', '', 117927686092208955, 0);
